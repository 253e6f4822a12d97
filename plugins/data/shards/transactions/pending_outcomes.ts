/** Keeps reads waiting for the sessions that prepared transactions change. */
import { recordRow, type Row, sessionOfRow } from "@mycnet/protocols/sessions";
import type { ShardPrimary } from "../../../../core/mod.ts";
import type { PreparedWork } from "./prepared_store.ts";

/** The outcomes that the reads of one term have to wait for. */
export class PendingOutcomes {
  readonly #primary: ShardPrimary;
  /** For each row that prepared work changes: resolves when its outcome is committed here. */
  readonly #outcomes = new Map<string, PromiseWithResolvers<void>>();
  #finishing = 0;

  constructor(primary: ShardPrimary) {
    this.#primary = primary;
  }

  /** True while an outcome is appended, but not committed. */
  get isFinishing(): boolean {
    return this.#finishing > 0;
  }

  /** Returns a promise while a prepared transaction that changes a key has no committed outcome. */
  of(key: string): Promise<void> | undefined {
    return this.#outcomes.size === 0 ? undefined : this.#outcomes.get(recordRow(key))?.promise;
  }

  /** Resolves when all transactions that are prepared now have a committed outcome. */
  all(): Promise<unknown> {
    return Promise.all(this.#outcomes.values().map((it) => it.promise));
  }

  /** Has reads wait for work that is now prepared. */
  add(work: PreparedWork): void {
    const outcome = Promise.withResolvers<void>();
    for (const { key } of recordsOf(work)) this.#outcomes.set(key, outcome);
  }

  /** Releases the reads that wait for work whose outcome has just been appended. */
  release(work: PreparedWork): void {
    const rows = recordsOf(work);
    const outcome = rows.length === 0 ? undefined : this.#outcomes.get(rows[0].key);
    if (outcome === undefined) return;
    this.#finishing++;
    this.#primary.committed().then(() => {
      this.#finishing--;
      for (const { key } of rows) {
        if (this.#outcomes.get(key) === outcome) this.#outcomes.delete(key);
      }
      outcome.resolve();
    }, () => outcome.resolve());
  }

  /** Releases all reads, because the term ends. */
  close(): void {
    for (const outcome of this.#outcomes.values()) outcome.resolve();
  }
}

function recordsOf({ rows }: PreparedWork): Row[] {
  return rows.filter((it) => sessionOfRow(it.key) !== undefined);
}
