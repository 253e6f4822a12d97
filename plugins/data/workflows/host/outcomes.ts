/** The long poll for a run's result: it is answered when the run has finished or is stuck. */
import { longPollMs, type Requests } from "../requests/wire.ts";
import { isFinished, type RunRecord } from "../state/records.ts";
import { type Call, requireRun } from "./call.ts";

/** Returns a run's state once it has finished or is stuck, or after `longPollMs`. */
export async function awaitOutcome(
  call: Call,
  found: RunRecord,
): Promise<ReturnType<Requests["wait"]>> {
  let run = found;
  if (!isFinished(found) && found.state !== "stuck") {
    const stopped = await untilStopped(call);
    run = stopped ?? requireRun(call);
  }
  const { state, reason, ending } = run;
  return { state, reason, value: ending?.value, error: ending?.error };
}

/** Returns the run once it has finished or is stuck, or undefined after `longPollMs`. */
async function untilStopped(
  { runs, longPolls, context, id }: Call,
): Promise<RunRecord | undefined> {
  const { promise, resolve } = Promise.withResolvers<RunRecord | undefined>();
  const waiters = runs.waiters.get(id) ?? new Set();
  waiters.add(resolve);
  runs.waiters.set(id, waiters);
  using _hold = longPolls.hold(context, longPollMs, () => resolve(undefined));
  const run = await promise;
  waiters.delete(resolve);
  if (waiters.size === 0) runs.waiters.delete(id);
  runs.shard.signal.throwIfAborted();
  return run;
}
