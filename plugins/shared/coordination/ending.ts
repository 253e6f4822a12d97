/** The end of jobs and offices, whose work may not heed its signal. */
import { atMost, type Host, type LogFields } from "../../../core/kernel/host.ts";

/** How long work has to end once its signal has aborted, in ms. */
export const endingMs = 5000;

/**
 * Waits for work that was told to end, but not for ever. What it holds stays held until it does end,
 * or its node: no other node begins beside it.
 * @param fields name it in the log.
 * @param isAtWork false once the program's part is over, and only the group is waited for.
 */
export function untilEnd(
  host: Host,
  work: Promise<void>,
  fields: LogFields,
  isAtWork: () => boolean,
): Promise<void> {
  return atMost(host, endingMs, work, () => {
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
