/**
 * Remembers which scheduled times have had their run, so that none runs again after a clock is set
 * back. One last time would not do: the times that a clock has jumped over must still run.
 */
import {
  keptSpans,
  type StoredCronRecord,
  type TimeSpan,
} from "../../shared/coordination/cron_records.ts";
import type { Schedule } from "./schedule.ts";

/** True if a run has started for a scheduled time. */
export function hasStarted({ runs, started = [] }: StoredCronRecord, at: number): boolean {
  return runs.some((it) => it.at === at) ||
    started.some(([first, last]) => first <= at && at <= last);
}

/** Returns the spans with one more time. */
export function withStarted(
  spans: readonly TimeSpan[],
  at: number,
  schedule: Pick<Schedule, "after">,
): TimeSpan[] {
  const earlier = spans.filter(([first]) => first <= at);
  const later = spans.slice(earlier.length);
  const previous = earlier.at(-1);
  if (previous !== undefined && at <= previous[1]) return [...spans];
  if (previous !== undefined && schedule.after(previous[1]) === at) {
    return [...earlier.with(-1, [previous[0], at]), ...later];
  }
  const all: TimeSpan[] = [...earlier, [at, at], ...later];
  return all.length > keptSpans ? withoutSmallestGap(all) : all;
}

/** Joins the two closest spans. A small gap has missed times, and a large one may be a clock's jump. */
function withoutSmallestGap(spans: readonly TimeSpan[]): TimeSpan[] {
  const gaps = spans.slice(1).map(([first], index) => first - spans[index][1]);
  const index = gaps.indexOf(Math.min(...gaps));
  return spans.toSpliced(index, 2, [spans[index][0], spans[index + 1][1]]);
}
