/**
 * Makes reads wait for the sessions that prepared transactions change.
 *
 * A transaction may be answered as committed while this shard has only prepared it. Reading the old
 * state would then miss an acknowledged write. So the read waits until the outcome is committed
 * here.
 */
import { recordRow, type Row, sessionOfRow } from "@mycnet/protocols/sessions";
import type { Host, ShardPrimary } from "../../../../core/mod.ts";
import type { PreparedWork } from "./prepared_store.ts";

/** A session that a prepared transaction changes. */
export interface PendingOutcome {
  readonly key: string;
  readonly row: Row;
  /** When the transaction was prepared, or this term began. */
  readonly sinceMs: number;
  /** Resolves when the transaction's outcome is committed here. */
  readonly committed: PromiseWithResolvers<void>;
}

/** The outcomes that the reads of one term have to wait for. */
export class PendingOutcomes {
  readonly #primary: ShardPrimary;
  readonly #host: Pick<Host, "now">;
  /** By row. */
  readonly #outcomes = new Map<string, PendingOutcome>();
  #finishing = 0;

  constructor(primary: ShardPrimary, host: Pick<Host, "now">) {
    this.#host = host;
    this.#primary = primary;
  }

  /** True while an outcome is appended, but not committed. */
  get isFinishing(): boolean {
    return this.#finishing > 0;
  }

  /** Returns a promise while a prepared transaction that changes a key has no committed outcome. */
  of(key: string): Promise<void> | undefined {
    if (this.#outcomes.size === 0) return undefined;
    return this.#outcomes.get(recordRow(key))?.committed.promise;
  }

  /** Returns the sessions that pass a test. */
  filter(test: (outcome: PendingOutcome) => boolean): PendingOutcome[] {
    return this.#outcomes.size === 0 ? [] : this.#outcomes.values().filter(test).toArray();
  }

  /** Resolves when all transactions that are prepared now have a committed outcome. */
  all(): Promise<unknown> {
    return Promise.all(this.#outcomes.values().map((it) => it.committed.promise));
  }

  /** Makes reads wait for work that is now prepared. */
  add(work: PreparedWork): void {
    const committed = Promise.withResolvers<void>();
    const sinceMs = this.#host.now();
    for (const row of recordsOf(work)) {
      this.#outcomes.set(row.key, { key: sessionOfRow(row.key)!, row, sinceMs, committed });
    }
  }

  /**
   * Call this when the work's outcome is appended. Its reads are released once that is committed.
   */
  release(work: PreparedWork): void {
    const rows = recordsOf(work);
    const outcome = rows.length === 0 ? undefined : this.#outcomes.get(rows[0].key)?.committed;
    if (outcome === undefined) return;
    this.#finishing++;
    this.#primary.committed().then(() => {
      this.#finishing--;
      for (const { key } of rows) {
        if (this.#outcomes.get(key)?.committed === outcome) this.#outcomes.delete(key);
      }
      outcome.resolve();
    }, () => outcome.resolve());
  }

  /** Releases all reads, because the term ends. */
  close(): void {
    for (const { committed } of this.#outcomes.values()) committed.resolve();
  }
}

function recordsOf({ rows }: PreparedWork): Row[] {
  return rows.filter((it) => sessionOfRow(it.key) !== undefined);
}
