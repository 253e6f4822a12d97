/** Sends the writes of one bulk operation to their shards. */
import {
  forEachConcurrently,
  keyProblem,
  markedKeyError,
  sessionLimits,
  storedKeyOf,
} from "../../../../core/mod.ts";
import { concurrentShards } from "../../shards/requests/client.ts";
import type {
  BulkOperation,
  BulkShards,
  SessionWrite,
  WriteOutcome,
  WriteResult,
} from "./requests.ts";
import type { BulkTally } from "./tally.ts";

/** A request has at most so many writes, and ends with the one that passes this size. */
const batchWrites = 128;
const batchBytes = 256 * 1024;

/** A write, or why it could not be made. */
export type PlannedWrite = SessionWrite | { readonly key: string; readonly reason: string };

/** Writes each session at most once, also through failovers. Calls of `write` must not overlap. */
export class BulkWriter {
  readonly #shards: BulkShards;
  readonly #operation: BulkOperation & { readonly client: string; readonly retryMs: number };
  #sequence = 1;

  /** @param client is unique to this writer. @param retryMs the timeout of `shards`. */
  constructor(shards: BulkShards, operation: BulkOperation, client: string, retryMs: number) {
    this.#shards = shards;
    this.#operation = { ...operation, client, retryMs };
  }

  /**
   * Returns the outcome of each write. Those of one key take effect in order.
   * @param tally gets the unknown fields that the shards report.
   */
  async write(planned: readonly PlannedWrite[], tally?: BulkTally): Promise<WriteOutcome[]> {
    const outcomes = new Array<WriteOutcome>(planned.length);
    const byShard = new Map<number, number[]>();
    for (const [at, write] of planned.entries()) {
      const reason = "reason" in write ? write.reason : problemOf(write);
      if (reason !== undefined) outcomes[at] = { reason };
      else byShard.getOrInsert(this.#shards.shardOf(write.key), []).push(at);
    }
    await forEachConcurrently(byShard, concurrentShards, async ([shard, places]) => {
      for (const batch of batchesOf(places, planned)) {
        const input = {
          ...this.#operation,
          sequence: this.#sequence,
          writes: batch.map((at) => planned[at]),
        };
        this.#sequence += batch.length;
        const results = await this.#shards.ask(shard, "writeSessions", input);
        batch.forEach((place, at) => outcomes[place] = outcomeOf(results[at], tally));
      }
    });
    return outcomes;
  }

  /** Like `write`, for sessions that should not exist unless `overwrite` is set. */
  async create(
    planned: readonly PlannedWrite[],
    overwrite: boolean,
    tally: BulkTally,
  ): Promise<Exclude<WriteOutcome, "conflict">[]> {
    const outcomes = await this.write(
      overwrite ? planned : planned.map((it) => ({ ...it, expected: null })),
      tally,
    );
    const reason = "it exists with another state, and overwrite is not set";
    return outcomes.map((it) => it === "conflict" ? { reason } : it);
  }
}

function outcomeOf(result: WriteResult, tally: BulkTally | undefined): WriteOutcome {
  if (typeof result === "string" || "reason" in result) return result;
  for (const name of result.unknownFields) tally?.addUnknownField(name);
  return result.outcome;
}

function problemOf({ key, state }: SessionWrite): string | undefined {
  if (state !== undefined && state.length > sessionLimits.stateBytes) {
    return `the state has ${state.length} bytes; the limit is ${sessionLimits.stateBytes}`;
  }
  return keyProblem(key) ?? (storedKeyOf(key) === key ? undefined : markedKeyError().message);
}

/** A batch has each key once, since the retry of a failed write must not pass a later one. */
function* batchesOf(
  places: readonly number[],
  writes: readonly SessionWrite[],
): Generator<number[]> {
  let batch = new Map<string, number>();
  let bytes = 0;
  for (const place of places) {
    const { key, state, expected, timers = [] } = writes[place];
    if (batch.size >= batchWrites || bytes >= batchBytes || batch.has(key)) {
      yield [...batch.values()];
      batch = new Map();
      bytes = 0;
    }
    batch.set(key, place);
    bytes += (state?.length ?? 0) + (expected?.state.length ?? 0) +
      timers.length * sessionLimits.timerBytes;
  }
  yield [...batch.values()];
}
