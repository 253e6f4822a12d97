/** The wait between the attempts of a job or a step. */
import { backoffMs } from "../../../../core/mod.ts";

const maxDelayMs = 3_600_000;
/** Keeps the exponent from overflowing. The delay has reached its cap long before. */
const maxDoublings = 64;

/**
 * Returns the wait after an attempt, in ms. It doubles from `initialMs` up to `maxMs`, or an hour.
 * @param attempts the number of attempts so far.
 * @param random in [0, 1).
 */
export function retryDelayMs(
  initialMs: number,
  attempts: number,
  random: number,
  maxMs: number = maxDelayMs,
): number {
  const config = { initial: initialMs, cap: Math.max(initialMs, maxMs), least: 0.5 };
  return backoffMs(config, Math.min(attempts - 1, maxDoublings), random);
}
