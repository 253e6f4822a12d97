/**
 * Sends the writes of one bulk operation to their shards, in batches.
 *
 * Each write has a sequence number, and its shard stores a receipt under the writer's id and that
 * number. So a batch that is sent again after a failover changes nothing twice.
 */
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

/** A batch ends with the write that reaches either limit. */
const batchWrites = 128;
const batchBytes = 256 * 1024;

/** A write, or why it could not be made. */
export type PlannedWrite = SessionWrite | { readonly key: string; readonly reason: string };

/** Writes each session at most once, also through failovers. Calls of `write` must not overlap. */
export class BulkWriter {
  readonly #shards: BulkShards;
  readonly #operation: BulkOperation & { readonly client: string; readonly retryMs: number };
  #sequence = 1;

  /**
   * @param client an id that is unique to this writer.
   * @param retryMs the timeout of the requests to `shards`.
   */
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
    await forEachConcurrently(byShard, concurrentShards, async ([shard, positions]) => {
      for (const batch of batchesOf(positions, planned)) {
        const input = {
          ...this.#operation,
          sequence: this.#sequence,
          writes: batch.map((at) => planned[at]),
        };
        this.#sequence += batch.length;
        const results = await this.#shards.ask(shard, "writeSessions", input);
        batch.forEach((position, at) => outcomes[position] = outcomeOf(results[at], tally));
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
  // A long key that starts with a byte order mark would be stored without it, and is refused too.
  return keyProblem(key) ?? (storedKeyOf(key) === key ? undefined : markedKeyError().message);
}

/**
 * Splits the writes at `positions` into batches. A batch has each key only once, because the retry
 * of a failed write must not overtake a later write to the same key.
 */
function* batchesOf(
  positions: readonly number[],
  writes: readonly SessionWrite[],
): Generator<number[]> {
  let batch = new Map<string, number>();
  let bytes = 0;
  for (const position of positions) {
    const { key, state, expected, timers = [] } = writes[position];
    if (batch.size >= batchWrites || bytes >= batchBytes || batch.has(key)) {
      yield [...batch.values()];
      batch = new Map();
      bytes = 0;
    }
    batch.set(key, position);
    bytes += (state?.length ?? 0) + (expected?.state.length ?? 0) +
      timers.length * sessionLimits.timerBytes;
  }
  yield [...batch.values()];
}
