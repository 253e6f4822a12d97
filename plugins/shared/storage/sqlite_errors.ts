/** Decides what an error of SQLite says about its database. */

/**
 * - `locked`: another connection holds it.
 * - `corrupt`: SQLite has found damage.
 * - `truncated`: it is shorter than its log says.
 * - `mismatch`: its tables or values do not fit the statement. Unless the SQL is a user's, that is
 *   damage too.
 */
export type SqliteFault = "locked" | "corrupt" | "truncated" | "mismatch";

/** By result code. The low byte of an extended code is its primary one. */
const faultsByCode: Readonly<Record<number, SqliteFault | undefined>> = {
  5: "locked", // SQLITE_BUSY
  6: "locked", // SQLITE_LOCKED
  11: "corrupt", // SQLITE_CORRUPT
  26: "corrupt", // SQLITE_NOTADB
  522: "truncated", // SQLITE_IOERR_SHORT_READ
  1555: "mismatch", // SQLITE_CONSTRAINT_PRIMARYKEY
  2067: "mismatch", // SQLITE_CONSTRAINT_UNIQUE
};

/** SQLITE_ERROR, which a missing table shares with harmless failures such as a nested BEGIN. */
const genericCode = 1;

/** SQLite's own wording, for the generic code and for Deno's `exec`, which drops the code. */
const faultsWithoutCode: readonly (readonly [RegExp, SqliteFault])[] = [
  [/^database (table )?is locked/, "locked"],
  [/^(database disk image is malformed|malformed database schema)/, "corrupt"],
  [/^(file is not a database|unsupported file format)/, "corrupt"],
  [/^(no such (table|column)|\w+ \S+ already exists|UNIQUE constraint failed)/, "mismatch"],
];

const maxCauses = 8;

/** The fields of an error of `node:sqlite`. */
export interface SqliteError {
  readonly message: string;
  readonly code?: string | undefined;
  readonly errcode?: number | undefined;
}

/** Returns the fault behind an error. Undefined for any other failure, such as a full disk. */
export function sqliteFaultOf(error: unknown): SqliteFault | undefined {
  const { code, errcode = genericCode, message = "" } = rootCauseOf(error);
  // A stored integer is too large for a number.
  if (code === "ERR_OUT_OF_RANGE") return "mismatch";
  if (errcode !== genericCode) return faultsByCode[errcode] ?? faultsByCode[errcode & 0xff];
  return faultsWithoutCode.find(([wording]) => wording.test(message))?.[1];
}

/** True if an error shows a damaged database. @param author who may have written the SQL. */
export function showsDamage(error: unknown, author: "runtime" | "user" = "runtime"): boolean {
  const fault = sqliteFaultOf(error);
  if (fault === "mismatch") return author === "runtime";
  return fault === "corrupt" || fault === "truncated";
}

/** Returns the remedy for an error of the runtime's own SQL. */
export function remedyFor(error: unknown): string {
  if (sqliteFaultOf(error) === "locked") {
    return "Another process has the database open. Stop it, or give this node another folder.";
  }
  if (showsDamage(error)) {
    return "Restore the file, or move it and its -wal file away, which loses their data.";
  }
  return "Check whether the disk is full, read-only or faulty. The node retries automatically.";
}

function rootCauseOf(error: unknown): Partial<SqliteError> {
  let root = Object(error);
  for (let depth = 0; depth < maxCauses && root.cause !== undefined; depth++) {
    root = Object(root.cause);
  }
  return root;
}
