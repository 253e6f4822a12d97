/**
 * Calls at a steady rate, whether or not those before were answered, as users make them.
 *
 * A load that waits for answers (load.ts) stops when a server does, and so hides most of the harm.
 * Peers that run on Node use this very file, made into JavaScript: it imports nothing.
 */

/** How much, and for how long. */
export interface SteadyOptions {
  readonly perSecond: number;
  readonly ms: number;
}

/** What became of the calls. */
export interface Outcome {
  readonly made: number;
  readonly failed: number;
  /** Those that were answered, after more than {@linkcode lateMs}. */
  readonly late: number;
  /** From a call to its answer or failure. */
  readonly longestMs: number;
  /** When the last call was made that failed or was late, since the beginning. */
  readonly troubleUntilMs: number;
}

/** Longer than any answer takes only because the machine is busy. */
export const lateMs = 1000;
/** Calls in one turn of the event loop: a client that cannot keep up makes fewer, and still reads. */
const mostAtOnce = 100;

/** Makes the calls, and waits for the end of all. */
export async function steady(
  call: () => Promise<unknown>,
  { perSecond, ms }: SteadyOptions,
): Promise<Outcome> {
  const outcome = { made: 0, failed: 0, late: 0, longestMs: 0, troubleUntilMs: 0 };
  const began = performance.now();
  const passedMs = () => performance.now() - began;
  let ended = 0;
  const make = async () => {
    outcome.made++;
    const madeMs = passedMs();
    const answered = await call().then(() => true, () => false);
    const tookMs = passedMs() - madeMs;
    ended++;
    outcome.longestMs = Math.max(outcome.longestMs, tookMs);
    if (answered && tookMs <= lateMs) return;
    outcome[answered ? "late" : "failed"]++;
    outcome.troubleUntilMs = Math.max(outcome.troubleUntilMs, madeMs);
  };
  const turn = () => new Promise((next) => setTimeout(next, 1));
  do {
    const due = Math.min(1 + passedMs() * perSecond / 1000, outcome.made + mostAtOnce);
    while (outcome.made < due) make();
    await turn();
  } while (passedMs() < ms);
  while (ended < outcome.made) await turn();
  return outcome;
}
