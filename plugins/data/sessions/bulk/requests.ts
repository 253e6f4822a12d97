/** The request with which bulk operations change sessions, and the sum of its outcomes. */
import type { StoredTimer } from "@mycnet/protocols/sessions";
import type { SessionBulkReport } from "../../../../core/mod.ts";
import type { FieldMask } from "../../../shared/records/field_mask.ts";
import type { SessionShards, VersionedState } from "../requests/states.ts";
import type { ShardAsker } from "../../shards/requests/type_shards.ts";

const maxNamedFailures = 1000;
const maxUnknownFields = 100;

/** A conditional change of one session. */
export interface SessionWrite {
  readonly key: string;
  /** The new state. Undefined deletes the session. */
  readonly state?: Uint8Array | undefined;
  /** Default: the host's. */
  readonly stateVersion?: number | undefined;
  /** True if it was exported from a host of release 9 whose schema converts values. */
  readonly isStored?: boolean | undefined;
  /** Default: those that the session has. */
  readonly timers?: readonly StoredTimer[] | undefined;
  /** The state that the session must have, or null if it must not exist. Default: any. */
  readonly expected?: VersionedState | null | undefined;
}

/** `conflict` means that the session was not as expected. */
export type WriteOutcome = "changed" | "unchanged" | "conflict" | { readonly reason: string };

/** A shard's answer to a write. The second form needs `unknownFields: "report"`. */
export type WriteResult = WriteOutcome | {
  readonly outcome: "changed" | "unchanged";
  readonly unknownFields: readonly string[];
};

/** What all writes of an operation share. */
export interface BulkOperation {
  readonly id: string;
  readonly name: "update" | "delete" | "import";
  readonly dryRun: boolean;
  readonly eraseHistory?: boolean | undefined;
  /** What to do about fields that the schema does not know. Default: keep them. */
  readonly unknownFields?: "report" | "refuse" | undefined;
  /** For an import into a table: the fields that the caller declares. Default: the host's. */
  readonly mask?: FieldMask | undefined;
}

/** Writes to one shard. They are numbered like a client's calls, so that a retry repeats none. */
export interface WriteBatch extends BulkOperation {
  readonly writes: readonly SessionWrite[];
  readonly client: string;
  /** The number of the first write. All lower ones have been answered. */
  readonly sequence: number;
  /** How long the batch may be retried, in ms. */
  readonly retryMs: number;
}

/** Counts the outcomes of an operation. */
export class BulkTally {
  readonly #counts = { changed: 0, unchanged: 0, failed: 0 };
  readonly #failures: { key: string; reason: string }[] = [];
  readonly #unknownFields = new Map<string, number>();

  add(key: string, outcome: Exclude<WriteOutcome, "conflict">): void {
    if (typeof outcome === "string") return void this.#counts[outcome]++;
    this.#counts.failed++;
    if (this.#failures.length < maxNamedFailures) this.#failures.push({ key, ...outcome });
  }

  addUnknownField(name: string, sessions = 1): void {
    const count = this.#unknownFields.get(name);
    if (count === undefined && this.#unknownFields.size >= maxUnknownFields) return;
    this.#unknownFields.set(name, (count ?? 0) + sessions);
  }

  addAll(report: SessionBulkReport): void {
    for (const count of ["changed", "unchanged", "failed"] as const) {
      this.#counts[count] += report[count];
    }
    this.#failures.push(...report.failures.slice(0, maxNamedFailures - this.#failures.length));
  }

  report(id: string): SessionBulkReport {
    const report = { id, ...this.#counts, failures: [...this.#failures] };
    if (this.#unknownFields.size === 0) return report;
    return { ...report, unknownFields: Object.fromEntries(this.#unknownFields) };
  }
}

/** The requests, by name. */
export interface BulkRequests {
  /** Changes sessions without a handler. */
  writeSessions(input: WriteBatch): WriteResult[];
  /** Returns what `describeState` does, as JSON. Only release 9 may have transforms. */
  stateSchema(input: null): { stateVersion: number; schema: string; hasTransforms?: boolean };
}

/** The request by which an erasure finds deleted sessions. A history answers it. */
export interface ErasureRequests {
  /** Returns the next deleted sessions that the history still has, each with its last state. */
  deletedKeys(
    input: { prefix: string; after: string },
  ): { sessions: (VersionedState & { key: string })[]; next?: string | undefined };
}

/** The shards of a type, for a bulk operation. */
export type BulkShards = SessionShards & ShardAsker<BulkRequests & ErasureRequests>;
