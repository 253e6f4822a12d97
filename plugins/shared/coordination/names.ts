/** The names of locks, elections, cron jobs and stores. */
import { hash } from "node:crypto";
import { MycnetError } from "../../../core/mod.ts";

/** The longest name that a table's name contains whole, in characters. */
const maxWholeLength = 200;
export const maxLockNameLength = 256;

/** Checks the name of a lock or election. @throws `invalid_argument`. */
export function checkLockName(name: unknown): void {
  checkLength(name, maxLockNameLength);
}

/** Returns the table of a lock or election. A long name ends in its digest, to fit. */
export function lockTable(prefix: string, name: string): string {
  if (name.length <= maxWholeLength) return prefix + name;
  const start = name.slice(0, maxWholeLength).toWellFormed();
  return `${prefix}${start}#${hash("sha256", name, "base64url")}`;
}

/**
 * Checks that the name of a job or store fits in a table name.
 * @throws `invalid_argument`.
 */
export function checkName(name: unknown): void {
  checkLength(name, maxWholeLength);
}

function checkLength(name: unknown, limit: number): void {
  if (typeof name === "string" && name.length > 0 && name.length <= limit && name.isWellFormed()) {
    return;
  }
  throw new MycnetError("invalid_argument", `name: must be a string of 1 to ${limit} characters`);
}
