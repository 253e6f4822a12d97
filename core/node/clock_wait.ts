/** Lets a machine without a clock battery start its node before its date is set. */
import { type Host, partsOf, textOf } from "../mod.ts";

/** How often the wall clock is read, in ms. */
const pollMs = 1000;

/**
 * Runs `boot`. If it fails because the node's certificate is not valid yet, runs it again once the
 * wall clock has reached that time.
 * @throws the error of `boot`, or the signal's reason.
 */
export async function bootWhenClockIsSet<T>(
  host: Host,
  signal: AbortSignal | undefined,
  boot: () => Promise<T>,
): Promise<T> {
  try {
    return await boot();
  } catch (error) {
    const { cause } = partsOf(error, "cause");
    const { validFrom } = partsOf(partsOf(cause, "details").details, "validFrom");
    if (typeof validFrom !== "number") throw error;
    host.log.warn("Waiting for this machine's clock to be set", { reason: textOf(cause) });
    while (host.wallTime() < validFrom) await host.sleep(pollMs, signal);
    return await boot();
  }
}
