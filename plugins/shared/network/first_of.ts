/** Staggered connection attempts over several addresses. */
import type { Host } from "../../../core/mod.ts";

/** Options of {@linkcode firstOf}. */
interface FirstOfOptions<W, R> {
  readonly host: Pick<Host, "after" | "now">;
  readonly paths: readonly W[];
  /** The timeout for all attempts together, in ms. */
  readonly timeoutMs: number;
  /** The minimum timeout of one attempt, in ms. */
  readonly minTimeoutMs: number;
  /** The longest wait for an attempt before the next starts in parallel, in ms. */
  readonly attemptDelayMs: number;
  /** Makes one attempt with a timeout. */
  try(path: W, timeoutMs: number): Promise<R>;
  /** True for a failure that would be the same on every path. */
  final(error: unknown): boolean;
  /** Returns the more informative of two failures. `next` is the later one. */
  worse(before: unknown, next: unknown): unknown;
}

/**
 * Returns the result of the first path that succeeds (RFC 8305, "happy eyeballs").
 *
 * Paths are tried in order. The next attempt starts as soon as one fails or after a short delay, so
 * an address that drops packets costs only that delay instead of a whole timeout. Attempts in
 * flight are not cancelled when another succeeds.
 */
export function firstOf<W, R>(options: FirstOfOptions<W, R>): Promise<R> {
  const { host, paths, timeoutMs, minTimeoutMs, attemptDelayMs } = options;
  const { promise, resolve, reject } = Promise.withResolvers<R>();
  const untilMs = host.now() + timeoutMs;
  const stepMs = Math.min(attemptDelayMs, timeoutMs / Math.max(1, paths.length));
  let next = 0;
  let running = 0;
  let over = false;
  let failure: unknown;
  let timer: Disposable | undefined;
  const end = (): void => {
    over = true;
    timer?.[Symbol.dispose]();
  };
  const advance = (): void => {
    timer?.[Symbol.dispose]();
    timer = undefined;
    if (over) return;
    if (next >= paths.length) {
      if (running > 0) return;
      end();
      return reject(failure);
    }
    const path = paths[next++]!;
    running++;
    options.try(path, Math.max(Math.min(minTimeoutMs, timeoutMs), untilMs - host.now())).then(
      (it) => {
        end();
        resolve(it);
      },
      (error) => {
        running--;
        failure = failure === undefined ? error : options.worse(failure, error);
        if (!over && options.final(error)) {
          end();
          reject(failure);
        } else advance();
      },
    );
    if (next < paths.length) timer = host.after(stepMs, advance);
  };
  advance();
  return promise;
}
