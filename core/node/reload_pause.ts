/**
 * Pauses inbound work around the restart of a user's plugin. Any handler may call `node.get` for it,
 * and its own handlers are gone meanwhile. Each plugin that runs handlers keeps its own work waiting.
 */
import { type Host, type PauseStep, reloadPausing } from "../mod.ts";

/** The time between two checks for running handlers, in ms. */
const pollMs = 10;
/** The longest pause after plugins have begun to stop, so that one that hangs stops no other work, in ms. */
const maxRestartMs = 10_000;
const steps: readonly PauseStep[] = ["background", "requests"];

/**
 * Resolves when no handler runs. New work waits until the result is disposed of.
 * @param limitMs how long the handlers of each step have to finish.
 * @param signal ends the wait for them.
 */
export async function pauseInboundWork(
  host: Host,
  limitMs: number,
  signal: AbortSignal,
): Promise<Disposable> {
  const ended = Promise.withResolvers<void>();
  let isRestarting = false;
  for (const step of steps) {
    const checks: (() => boolean)[] = [];
    host.emit(reloadPausing, {
      step,
      get isRestarting() {
        return isRestarting;
      },
      ended: ended.promise,
      waitWhile: (isBusy) => void checks.push(isBusy),
    });
    const untilMs = host.now() + limitMs;
    while (checks.some((isBusy) => isBusy()) && host.now() < untilMs && !signal.aborted) {
      await host.sleep(pollMs);
    }
  }
  isRestarting = true;
  const timer = host.after(maxRestartMs, ended.resolve);
  return {
    [Symbol.dispose]() {
      timer[Symbol.dispose]();
      ended.resolve();
    },
  };
}
