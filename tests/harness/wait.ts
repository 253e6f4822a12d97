/** Waits for a condition in real time. In a simulation, use `sim.until`. */
import { setTimeout as sleep } from "node:timers/promises";

/** How long a test waits for anything. Only a failing test waits that long. */
export const patienceMs = 90_000;
/** The limit for a type check of the whole runtime, which computes for half a minute, in ms. */
export const compileMs = 600_000;
const shownLines = 25;

/** The last lines of each running node's log, by the node's name. */
const logs = new Set<{ readonly name: string; readonly read: () => readonly unknown[] }>();

/** Adds a node's log to the error of each wait that times out, until the result is disposed. */
export function showLogOnTimeout(name: string, read: () => readonly unknown[]): Disposable {
  const log = { name, read };
  logs.add(log);
  return { [Symbol.dispose]: () => void logs.delete(log) };
}

/** Options of {@linkcode waitFor}. */
export interface WaitOptions {
  /** Default: 90 s. This is no way to assert a speed. */
  readonly timeoutMs?: number;
  /** The pause after each attempt. Default: 5 ms at first, doubling up to 200 ms. */
  readonly intervalMs?: number;
}

/**
 * Calls `read` until `accept` is true of its result, and returns that result. An error thrown by
 * either means "not yet", so both may assert.
 *
 * @param what completes "Timed out waiting for".
 * @param accept default: the result is truthy.
 * @throws on a timeout, with the last result or error and the last log lines of the nodes.
 */
export async function waitFor<T>(
  what: string,
  read: () => T | Promise<T>,
  accept: (value: T) => unknown = Boolean,
  { timeoutMs = patienceMs, intervalMs }: WaitOptions = {},
): Promise<NonNullable<T>> {
  const { promise: timeout, reject } = Promise.withResolvers<never>();
  timeout.catch(() => {});
  let timedOut = false;
  const timer = setTimeout(() => (timedOut = true, reject()), timeoutMs);
  let last = () => "The first attempt did not return.";
  try {
    for (let attempt = 0; !timedOut; attempt++) {
      try {
        const value = await Promise.race([read(), timeout]);
        if (accept(value)) return value!;
        last = () => `Last value: ${Deno.inspect(value, { depth: 6 })}`;
      } catch (error) {
        if (timedOut) break;
        last = () => `Last error: ${error instanceof Error ? error.stack : Deno.inspect(error)}`;
      }
      await sleep(intervalMs ?? Math.min(5 * 2 ** attempt, 200));
    }
  } finally {
    clearTimeout(timer);
  }
  throw new Error(
    `Timed out after ${timeoutMs / 1000} s waiting for ${what}.\n${last()}${logTails()}`,
  );
}

/** The last lines of all logs that {@linkcode showLogOnTimeout} was given. */
export function logTails(): string {
  return [...logs].map(({ name, read }) => {
    const lines = read().slice(-shownLines)
      .map((line) =>
        typeof line === "string" ? line : Deno.inspect(line, { breakLength: Infinity })
      );
    return `\n--- log of ${name}\n${lines.join("\n") || "(empty)"}`;
  }).join("");
}
