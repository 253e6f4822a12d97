/**
 * Changes the records of many shards, of any logs, in one transaction of the coordination store. A
 * failover changes hundreds of records, and one transaction for each would be slow.
 */
import {
  codeOf,
  type CommitResult,
  type Coordination,
  shardsTable,
  type TableComparison,
} from "../../../../core/mod.ts";

/** The most records that one transaction changes. */
export const maxBatchRecords = 64;
/** The most comparisons in one transaction. That is etcd's default limit. */
const maxComparisons = 128;

/** A compare-and-set of one record. */
export interface RecordWrite {
  readonly key: string;
  /** The revision that the record must have. */
  readonly revision: number;
  readonly value: Uint8Array;
  /** Comparisons of other keys that must hold too, which fence off a writer with a stale view. */
  readonly fences: readonly TableComparison[];
  /** If it has aborted before the batch is sent, the write fails. */
  readonly signal: AbortSignal;
}

interface Queued {
  readonly write: RecordWrite;
  resolve(result: CommitResult): void;
  reject(error: unknown): void;
}

/** Collects writes. Each succeeds or fails as if it had a transaction of its own. */
export class RecordBatch {
  readonly #engine: Coordination;
  readonly #signal: AbortSignal;
  readonly #writes = new Map<string, Queued>();
  /** The fences of all writes, each once. */
  readonly #fences: TableComparison[] = [];

  /** @param signal gives up the transaction. */
  constructor(engine: Coordination, signal: AbortSignal) {
    this.#engine = engine;
    this.#signal = signal;
  }

  /**
   * True if the write fits in this batch: within the limits, with a new key and the same fences.
   */
  accepts({ key, fences }: RecordWrite): boolean {
    const { size } = this.#writes;
    // Each write compares its own key, and each fence is one more comparison.
    const comparisons = (size + 1) + this.#fences.length + fences.length;
    if (size >= maxBatchRecords || comparisons > maxComparisons) return false;
    // If two logs expect different revisions of a fence, one of them is about to fail.
    const agreesWithBatch = (fence: TableComparison): boolean => {
      const existing = this.#fenceOn(fence);
      return existing === undefined || existing.revision === fence.revision;
    };
    return !this.#writes.has(key) && fences.every(agreesWithBatch);
  }

  /** Adds a write, and returns its result after {@linkcode commit}. */
  add(write: RecordWrite): Promise<CommitResult> {
    for (const fence of write.fences) {
      if (this.#fenceOn(fence) === undefined) this.#fences.push(fence);
    }
    return new Promise((resolve, reject) => {
      this.#writes.set(write.key, { write, resolve, reject });
    });
  }

  /** Commits the writes. It never rejects. */
  async commit(): Promise<void> {
    const queued: Queued[] = [];
    for (const it of this.#writes.values()) {
      if (it.write.signal.aborted) it.reject(it.write.signal.reason);
      else queued.push(it);
    }
    try {
      const result = queued.length > 1 ? await this.#commitAll(queued) : undefined;
      // `held` is true if all comparisons held. The store does not say which one failed, so
      // otherwise each write is retried alone.
      if (result?.held) queued.forEach((it) => it.resolve(result));
      else await Promise.all(queued.map((it) => this.#commitOne(it)));
    } catch (error) {
      for (const it of queued) it.reject(error);
    }
  }

  #fenceOn({ table, key }: TableComparison): TableComparison | undefined {
    return this.#fences.find((it) => it.key === key && it.table === table);
  }

  /** Returns undefined if the policy refuses the records of some log. */
  async #commitAll(queued: readonly Queued[]): Promise<CommitResult | undefined> {
    try {
      return await this.#commit(queued.map((it) => it.write), this.#fences, this.#signal);
    } catch (error) {
      if (codeOf(error) !== "permission_denied") throw error;
    }
  }

  #commitOne({ write, resolve, reject }: Queued): Promise<void> {
    return this.#commit([write], write.fences, write.signal).then(resolve, reject);
  }

  async #commit(
    writes: readonly RecordWrite[],
    fences: readonly TableComparison[],
    signal: AbortSignal,
  ): Promise<CommitResult> {
    const table = shardsTable;
    return await this.#engine.commit({
      if: [...writes.map(({ key, revision }) => ({ table, key, revision })), ...fences],
      then: writes.map(({ key, value }) => ({ table, key, value })),
    }, { signal });
  }
}
