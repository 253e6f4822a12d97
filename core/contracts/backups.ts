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
  /** The session types. */
  readonly types: readonly { readonly name: string; readonly sessions: number }[];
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
  /** Replaces existing data. Default false: the restore is refused. */
  readonly overwrite?: boolean | undefined;
  /** Keeps timers, the expiry of sessions, and cron jobs from running until `unpause`. */
  readonly paused?: boolean | undefined;
}

/** The bytes of a backup file. */
export type BackupBytes = AsyncIterable<Uint8Array> | Iterable<Uint8Array>;

/** Takes and restores backups. It works on full nodes, for one backup or restore at a time. */
export interface Backups {
  /** Streams a backup file of one point in time. The file is whole only if no error is thrown. */
  take(options?: BackupOptions): AsyncIterableIterator<Uint8Array>;
  /**
   * Checks a backup file and then restores it. After an interruption, call it again.
   * @param open returns the file's bytes from its start. It is called twice.
   * @returns what was restored.
   * @throws `corrupted`, `format_too_new`, `state_key_missing` or `already_exists` before anything
   * has changed.
   */
  restore(
    open: () => BackupBytes | Promise<BackupBytes>,
    options?: RestoreOptions,
  ): Promise<BackupSummary>;
  /** Lets timers and cron jobs run after a restore with `paused`. */
  unpause(): Promise<void>;
}

/** The capability token of {@linkcode Backups}. */
export const backups: Capability<Backups> = capability("mycnet.backups");
