/** Backups of a running cluster: its durable sessions, stores, cron jobs and routing rules. */
import { type Capability, capability } from "../kernel/plugin.ts";

/** The contents of a backup file. */
export interface BackupSummary {
  /** A random id of the file. */
  readonly id: string;
  /** The name of the cluster that it was taken from. */
  readonly cluster: string;
  /** The release that wrote it. */
  readonly release: number;
  /** Its point in time, in ms since the epoch. */
  readonly takenAt: number;
  /** True if it is encrypted with a state key. */
  readonly encrypted: boolean;
  /** The session types. For one with a `kind`, `sessions` is the number of those. */
  readonly types: readonly {
    readonly name: string;
    readonly sessions: number;
    readonly kind?: "jobs" | "runs" | "idempotency keys";
  }[];
  /** The types that the file lacks, because no node hosted them any more. Absent if none. */
  readonly omittedTypes?: readonly string[];
  /** The stores that have a key. */
  readonly stores: readonly { readonly name: string; readonly keys: number }[];
  /** The number of cron jobs. */
  readonly cronJobs: number;
  /** The number of services with routing rules. */
  readonly routingRules: number;
}

/** Options of {@linkcode Backups.take}. */
export interface BackupOptions {
  /** Cancels the work. */
  readonly signal?: AbortSignal | undefined;
  /** Called with the number of sessions that are done, and their expected total. */
  readonly onProgress?: ((done: number, total: number) => void) | undefined;
}

/** Options of {@linkcode Backups.restore}. */
export interface RestoreOptions extends BackupOptions {
  /** Restores only these session types, and no stores, cron jobs or routing rules. */
  readonly types?: readonly string[] | undefined;
  /** Restores only this session of the one type in `types`, while the others keep answering. */
  readonly key?: string | undefined;
  /**
   * Restores only the types that have lost every copy of every shard, and no stores. A shard that
   * waits for a lost node, but has a copy on a running one, continues from that copy.
   */
  readonly lost?: boolean | undefined;
  /**
   * With `lost`: the ids of nodes that are gone for good. Any other node that does not answer keeps
   * its copies, unless it has been removed from the cluster.
   */
  readonly lostNodes?: readonly string[] | undefined;
  /** Restores only the primary-tier stores and the cron jobs. */
  readonly stores?: boolean | undefined;
  /** Replaces existing data. Default false: the restore is refused. */
  readonly overwrite?: boolean | undefined;
  /** Keeps timers, the expiry of sessions, and cron jobs from running until `unpause`. */
  readonly paused?: boolean | undefined;
  /** Only checks the restore and reports what it would do. A failed check is not thrown. */
  readonly dryRun?: boolean | undefined;
}

/** One thing that a restore checks before it changes anything. */
export interface RestoreCheck {
  /** What is checked, such as `disk space on "a"`. */
  readonly subject: string;
  /** `unknown` if it could not be checked, which does not stop the restore. */
  readonly outcome: "ok" | "failed" | "unknown";
  /** What was found, and after a failure what to do. */
  readonly detail: string;
}

/** A session type, workflow or store. */
export interface RestoredData {
  /** Workflows and the queues count as `sessions`. */
  readonly kind: "sessions" | "store";
  /** Its name. */
  readonly name: string;
}

/** What a restore has done, or with `dryRun` would do. */
export interface RestoreReport extends BackupSummary {
  /** The checks that preceded it. */
  readonly checks: readonly RestoreCheck[];
  /** What is as in the file now. With `key`, that is one session of the type. */
  readonly replaced: readonly RestoredData[];
  /** The other data of the cluster. With `types`, no store is changed, and none is listed. */
  readonly leftAlone: readonly RestoredData[];
  /** The consequences that need an operator's attention. */
  readonly warnings: readonly string[];
  /** With `lost`: the types that still do not answer. Each has a warning with the remedy. */
  readonly unavailable?: readonly string[];
}

/** The bytes of a backup file. */
export type BackupBytes = AsyncIterable<Uint8Array> | Iterable<Uint8Array>;

/** Takes and restores backups. It works on full nodes, for one backup or restore at a time. */
export interface Backups {
  /** Streams a backup file of one point in time. The file is whole only if no error is thrown. */
  take(options?: BackupOptions): AsyncIterableIterator<Uint8Array>;
  /**
   * Checks a backup file and then restores it. After an interruption, restore this or another file.
   * @param open returns the file's bytes from its start. It is called twice.
   * @returns what was restored.
   * @throws `corrupted`, `format_too_new`, `state_key_missing`, `not_found`, `too_large` or `already_exists` before anything
   * has changed.
   */
  restore(
    open: () => BackupBytes | Promise<BackupBytes>,
    options?: RestoreOptions,
  ): Promise<BackupSummary & Partial<RestoreReport>>;
  /** Lets timers and cron jobs run after a restore with `paused`. */
  unpause(): Promise<void>;
}

/** The capability token of {@linkcode Backups}. */
export const backups: Capability<Backups> = capability("mycnet.backups");

/** Returns the current keys for S3. The credential providers of the AWS SDK have this form. */
export type S3CredentialProvider = () => Promise<{
  /** The id of the key. */
  readonly accessKeyId: string;
  /** The secret key. */
  readonly secretAccessKey: string;
  /** The token of temporary keys. */
  readonly sessionToken?: string | undefined;
  /** Keys are reused until five minutes before this time. Without it, each request asks again. */
  readonly expiration?: Date | undefined;
}>;

/** Provide this capability to give scheduled backups and seed files keys that are renewed. */
export const s3Credentials: Capability<S3CredentialProvider> = capability("mycnet.s3-credentials");
