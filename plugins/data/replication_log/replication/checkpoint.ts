/**
 * Checkpoints the shards of a log in rounds. Storing all at once would block the event loop for
 * hundreds of milliseconds. Storing one at a time would take so long on a slow disk that the shared
 * journal would evict the log.
 */
import { type Host, raceTimeout } from "../../../../core/mod.ts";

const rounds = 32;
/** After this long, the next round starts beside a slow one and can share its fsync, in ms. */
const roundMs = 50;

/**
 * Stores all shards, even if some fail.
 * @param stopped ends it before the next round, since the states may be closed or dropped by then.
 * @throws the first failure, or the signal's reason.
 */
export async function checkpointAll(
  host: Host,
  shards: readonly { checkpoint(): Promise<void> }[],
  stopped: AbortSignal,
): Promise<void> {
  const perRound = Math.ceil(shards.length / rounds);
  const started: Promise<unknown>[] = [];
  const failures: unknown[] = [];
  let next = 0;
  while (next < shards.length && !stopped.aborted) {
    const round = shards.slice(next, next + perRound)
      .map((shard) => shard.checkpoint().catch((error) => failures.push(error)));
    started.push(...round);
    next += perRound;
    await raceTimeout(host, roundMs, Promise.all(round), () => []);
  }
  await Promise.all(started);
  if (next < shards.length) throw stopped.reason;
  if (failures.length > 0) throw failures[0];
}
