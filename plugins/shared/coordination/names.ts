/** The names of locks, elections, cron jobs and stores. */
import { MycnetError } from "../../../core/mod.ts";

/**
 * Checks that the name of a lock, election, job or store fits in a table name.
 * @throws `invalid_argument`.
 */
export function checkName(name: unknown): void {
  if (typeof name === "string" && name.length > 0 && name.length <= 200 && name.isWellFormed()) {
    return;
  }
  throw new MycnetError("invalid_argument", "name: must be a string of 1 to 200 characters");
}
