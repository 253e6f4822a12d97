/** Runs the steps that stop a plugin, so that one that fails or hangs does not skip the others. */
import type { Disposer } from "./callback.ts";
import { errorFields, type Host, raceTimeout, stopExtended } from "./host.ts";

/** One half of a plugin's stop. */
export interface Cleanup {
  /** The plugin's instance id. */
  readonly id: string;
  /** What the plugin does meanwhile, such as `dispose of its resources`. */
  readonly task: string;
  /** In the order of their registration. They run in reverse. */
  readonly steps: readonly Disposer[];
}

/**
 * Runs the steps one at a time, and returns their errors. A step that is still running at the
 * timeout is abandoned, which counts as an error. The remaining steps then get half as long, so the
 * whole takes at most twice the timeout.
 */
export async function cleanUp(host: Host, timeoutMs: number, cleanup: Cleanup): Promise<unknown[]> {
  const steps = [...cleanup.steps];
  const errors: unknown[] = [];
  for (let limitMs = timeoutMs; steps.length > 0; limitMs = Math.ceil(limitMs / 2)) {
    errors.push(...await runUntilTimeout(host, limitMs, cleanup, steps));
  }
  return errors;
}

/** Takes steps from the end of the list, until it is empty or the time is up. */
async function runUntilTimeout(
  host: Host,
  limitMs: number,
  { id, task }: Cleanup,
  steps: Disposer[],
): Promise<unknown[]> {
  const errors: unknown[] = [];
  let isAbandoned = false;
  const failed = (error: unknown): void => {
    if (!isAbandoned) return void errors.push(error);
    host.log.error("A plugin stop failed after its timeout", { plugin: id, ...errorFields(error) });
  };
  const runSteps = async (): Promise<boolean> => {
    while (!isAbandoned && steps.length > 0) {
      const step = steps.pop()!;
      try {
        await step();
      } catch (error) {
        failed(error);
      }
    }
    return true;
  };
  let extraMs = 0;
  using _listener = host.on(stopExtended, (ms) => extraMs = Math.max(extraMs, ms));
  const running = runSteps();
  const endsWithin = (ms: number) => raceTimeout(host, ms, running, () => false);
  if (await endsWithin(limitMs)) return errors;
  if (extraMs > 0 && await endsWithin(extraMs)) return errors;
  isAbandoned = true;
  return [...errors, new Error(`took more than ${limitMs + extraMs} ms to ${task}`)];
}
