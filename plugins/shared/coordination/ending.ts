/** A bounded wait for a cron job or leader callback, which may ignore its abort signal. */
import { type Host, type LogFields, raceTimeout } from "../../../core/mod.ts";

/** How long work has to end once its signal has aborted, in ms. */
export const endingMs = 5000;

/**
 * Waits up to 5 s for aborted work. Its lock or marker stays held until the work or its node ends,
 * so no other node overlaps it.
 * @param fields identify the work in the log.
 * @param isAtWork false once the program's callback has returned and only coordination is pending.
 */
export function untilEnd(
  host: Host,
  work: Promise<void>,
  fields: LogFields,
  isAtWork: () => boolean,
): Promise<void> {
  return raceTimeout(host, endingMs, work, () => {
    if (!isAtWork()) {
      return host.log.info(
        "Timed out waiting for the coordination group",
        fields,
      );
    }
    host.log.warn("Timed out waiting for a cron job or leader callback to end", {
      ...fields,
      remedy: "Make it return when its signal aborts.",
    });
  });
}
