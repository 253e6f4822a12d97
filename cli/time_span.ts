/** Durations as the commands print them. */
import prettyMs from "pretty-ms";

/** Formats a duration in its two largest units: `3h 12m`, `4.2s`, `150ms`. */
export function formatTimeSpan(ms: number): string {
  return prettyMs(ms, { unitCount: 2, hideYear: true, secondsDecimalDigits: ms < 10_000 ? 1 : 0 });
}
