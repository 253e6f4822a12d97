/** Changes the records of many shards of a log in one transaction of the coordination store. */
import type {
  CommitResult,
  Coordination,
  TableComparison,
} from "../../../core/contracts/coordination.ts";
import { shardsTable } from "../../../core/contracts/replication_log.ts";

/** The records that one transaction changes. By default, etcd allows 128 operations. */
export const maxBatchRecords = 64;

/** A compare-and-set of one record. */
export interface RecordWrite {
  readonly key: string;
  /** The revision that the record must have. */
  readonly revision: number;
  readonly value: Uint8Array;
}

interface Queued extends RecordWrite {
  resolve(result: Promise<CommitResult> | CommitResult): void;
  reject(error: unknown): void;
}

/** Collects writes. Each succeeds or fails as if it had a transaction of its own. */
export class RecordBatch {
  /** The comparisons that all writes share. */
  readonly #fences: readonly TableComparison[];
  readonly #signal: AbortSignal;
  readonly #engine: Coordination;
  readonly #writes = new Map<string, Queued>();

  constructor(engine: Coordination, fences: readonly TableComparison[], signal: AbortSignal) {
    this.#engine = engine;
    this.#fences = fences;
    this.#signal = signal;
  }

  /** True if a write with this key, these fences and this signal may be added. */
  accepts(key: string, fences: readonly TableComparison[], signal: AbortSignal): boolean {
    return this.#writes.size < maxBatchRecords && !this.#writes.has(key) &&
      signal === this.#signal &&
      fences.every((it, at) => it.revision === this.#fences[at].revision);
  }

  /** Adds a write, and returns its result after {@linkcode commit}. */
  add(write: RecordWrite): Promise<CommitResult> {
    return new Promise((resolve, reject) => {
      this.#writes.set(write.key, { ...write, resolve, reject });
    });
  }

  /** Commits the writes. It never rejects. */
  async commit(): Promise<void> {
    const writes = [...this.#writes.values()];
    try {
      const result = await this.#commit(writes);
      // The store does not say which comparison failed, and one lost race must not fail the others.
      const isFinal = result.held || writes.length === 1;
      for (const it of writes) it.resolve(isFinal ? result : this.#commit([it]));
    } catch (error) {
      for (const it of writes) it.reject(error);
    }
  }

  async #commit(writes: readonly RecordWrite[]): Promise<CommitResult> {
    const table = shardsTable;
    return await this.#engine.commit({
      if: [...writes.map(({ key, revision }) => ({ table, key, revision })), ...this.#fences],
      then: writes.map(({ key, value }) => ({ table, key, value })),
    }, { signal: this.#signal });
  }
}
