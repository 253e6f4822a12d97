/**
 * Keeps a request to an engine from overtaking work that its caller has already committed, so that
 * the caller reads its own writes.
 *
 * Such work can reach the engine after the caller has its answer, in two ways:
 *
 * - A transaction is answered once it is decided, when the engine's shard may only have prepared
 *   it. Requests therefore wait for the prepared transactions that concern them.
 * - If the engine's shard is down, a handler is answered before its outbox has delivered. After an
 *   outage, requests therefore give the outboxes a head start.
 */
import { viewRecord } from "@mycnet/protocols/sessions";
import { type Host, raceTimeout } from "../../../../core/mod.ts";
import type { PendingOutcome, PendingOutcomes } from "../transactions/pending_outcomes.ts";

/** A transaction prepared longer ago may be in doubt, and requests stop waiting for it, in ms. */
const preparedMs = 5000;
/** How long requests let outboxes go first after an outage, in ms. */
const headStartMs = 1000;
/** The time after an outage within which every outbox that is up has delivered, in ms. */
const redeliveryMs = 10_000;

/** Selects the rows of prepared transactions. */
export type PreparedRowTest = (prepared: PreparedRow) => boolean;

/** A row that a prepared transaction writes. It is the same object until the transaction ends. */
export type PreparedRow = Pick<PendingOutcome, "key" | "row">;

/** Returns the encoded state that a transaction has staged in a row. */
export function stagedStateOf({ row }: PreparedRow): Uint8Array {
  return viewRecord(row.value!).state;
}

/** The committed work that may be on its way to one shard. */
export class CommittedWork {
  readonly #host: Host;
  readonly #outcomes: PendingOutcomes;
  readonly #outageEndedMs: number;

  constructor(host: Host, outcomes: PendingOutcomes, followsOutage: boolean) {
    this.#host = host;
    this.#outcomes = outcomes;
    this.#outageEndedMs = followsOutage ? host.now() : -Infinity;
  }

  /** How much longer outboxes may still deliver the backlog of an outage, in ms. */
  get redeliveryLeftMs(): number {
    return this.#leftOf(redeliveryMs);
  }

  /** True while a transaction may have committed one of these rows. */
  isPrepared(test: PreparedRowTest): boolean {
    return this.#prepared(test).length > 0;
  }

  /**
   * Returns a promise if a request must wait. The wait takes at most half of the request's time.
   * @param test selects the rows of the request's own queue or run.
   * @param hasSenders true if the request must let outboxes go first.
   */
  beforeRequest(
    deadline: () => number,
    test: PreparedRowTest,
    hasSenders: () => boolean,
  ): Promise<unknown> | undefined {
    const host = this.#host;
    const waits: Promise<unknown>[] = [];
    const headStartLeftMs = this.#leftOf(headStartMs);
    if (headStartLeftMs > 0 && hasSenders()) {
      waits.push(host.sleep(Math.min(headStartLeftMs, deadline() / 2)));
    }
    const prepared = this.#prepared(test);
    if (prepared.length > 0) {
      const leftMs = prepared.at(-1)!.sinceMs + preparedMs - host.now();
      const all = Promise.all(prepared.map((it) => it.committed.promise));
      waits.push(raceTimeout<unknown>(host, Math.min(leftMs, deadline() / 2), all, () => {}));
    }
    return waits.length === 0 ? undefined : Promise.all(waits);
  }

  /** Returns the recently prepared rows that pass the test, oldest first. */
  #prepared(test: PreparedRowTest): PendingOutcome[] {
    return this.#outcomes.filter((it) => test(it) && this.#host.now() - it.sinceMs < preparedMs);
  }

  #leftOf(periodMs: number): number {
    return Math.max(0, this.#outageEndedMs + periodMs - this.#host.now());
  }
}
