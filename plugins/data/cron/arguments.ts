/** The arguments of a cron job. */
import { type CronOptions, MycnetError, parseDuration } from "../../../core/mod.ts";
import { checkName } from "../../shared/coordination/names.ts";
import { Schedule } from "./schedule.ts";

/** Returns a job's schedule and timeout. @throws {MycnetError} `invalid_argument`. */
export function parseJob(
  name: string,
  pattern: string,
  options: CronOptions,
): { schedule: Schedule; timeoutMs: number | undefined } {
  checkName(name);
  const schedule = new Schedule(pattern, options.timeZone ?? "UTC");
  const { timeout } = options;
  const timeoutMs = timeout === undefined ? undefined : parseDuration(timeout, "timeout");
  if (timeoutMs === 0) {
    throw new MycnetError("invalid_argument", "timeout: must be above 0; omit it for no limit");
  }
  return { schedule, timeoutMs };
}
