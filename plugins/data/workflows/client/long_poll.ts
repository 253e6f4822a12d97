/**
 * Repeats a long poll, a request that the host answers only when it has news or after a time limit.
 */
import {
  abortedError,
  anySignal,
  currentCall,
  hasTrait,
  MycnetError,
  type SessionCallOptions,
} from "../../../../core/mod.ts";
import type { Connection } from "../requests/connection.ts";
import { longPollMs } from "../requests/wire.ts";

const retryMs = 250;
/** Leaves the host time to answer after its own limit. */
const requestTimeoutMs = 1.5 * longPollMs;

/**
 * Calls `poll` until it returns a value, and retries transient errors. Returns undefined at the
 * timeout.
 */
export async function longPoll<T>(
  { host, signal: stopped }: Connection,
  timeoutMs: number,
  signal: AbortSignal | undefined,
  poll: (options: SessionCallOptions) => Promise<T | undefined>,
): Promise<T | undefined> {
  const untilMs = host.now() + Math.min(timeoutMs, currentCall()?.deadline() ?? Infinity);
  while (host.now() < untilMs) {
    try {
      const timeout = Math.max(1, Math.min(untilMs - host.now(), requestTimeoutMs));
      const answer = await poll({ timeout, signal });
      if (answer !== undefined) return answer;
    } catch (error) {
      if (!signal?.aborted && !hasTrait(error, "transient", "answer_gone")) throw error;
      const waitMs = Math.max(0, Math.min(retryMs, untilMs - host.now()));
      await host.sleep(waitMs, anySignal(signal, stopped)).catch(() => {});
    }
    if (signal?.aborted) throw abortedError(signal);
    if (stopped.aborted) throw new MycnetError("closed", "this node is stopping");
  }
  return undefined;
}
