/**
 * Decides whether a row is to blame when a write to PostgreSQL fails. The mirror must go past a bad
 * row, but must not give up on good rows while the database is down. There are three cases:
 *
 * - A refusal is certainly a row's fault, such as a violated constraint. The mirror sets that row
 *   aside, to retry it later, and goes on with the others.
 * - An outage is no row's fault. The batch is retried, and no key is blamed.
 * - Any other error of the server may be a row's fault, since a trigger can raise any code. The
 *   batch is retried, and the log names the key that fails, so that an operator can set it aside.
 */
import { codeOf, MycnetError, textOf } from "../../../../../core/mod.ts";
import type { Connection } from "../../../shared/postgres/connections.ts";
import { outageReason } from "../problems.ts";

/** The classes of refusals. A class is the first two characters of an error's SQLSTATE code. */
const refusalClasses = new Set([
  "22", // data exception
  "23", // integrity constraint violation
  "27", // triggered data change violation
  "44", // WITH CHECK OPTION violation
  "54", // program limit exceeded
  "P0", // PL/pgSQL error, such as a trigger's RAISE
]);
const outageClasses = new Set([
  "08", // connection exception
  "25", // invalid transaction state, such as a read-only server
  "28", // invalid authorization
  "3D", // no such database
  "3F", // no such schema
  "40", // transaction rollback, such as a deadlock
  "42", // syntax error or access rule violation
  "53", // insufficient resources
  "55", // object not in prerequisite state, such as a lock timeout
  "57", // operator intervention, such as a shutdown
  "58", // system error, such as failed I/O
]);
const sqlStatePattern = /^\w{5}$/;

/** The error with which PostgreSQL has refused a row. */
export interface Refusal {
  /** The SQLSTATE. */
  readonly code: string;
}

function hasClassIn(classes: ReadonlySet<string>, error: unknown): boolean {
  const code = String(Object(error).code);
  return sqlStatePattern.test(code) && classes.has(code.slice(0, 2));
}

function isRefusal(error: unknown): error is Refusal {
  return hasClassIn(refusalClasses, error);
}

/**
 * Runs statements in a savepoint. If they are refused, it rolls them back and returns the refusal.
 */
export async function attempt(
  connection: Connection,
  work: () => Promise<unknown>,
): Promise<Refusal | undefined> {
  await connection.query("SAVEPOINT attempt");
  try {
    await work();
    await connection.query("RELEASE attempt");
  } catch (error) {
    if (!isRefusal(error)) throw error;
    await connection.query("ROLLBACK TO attempt; RELEASE attempt");
    return error;
  }
}

/** False for an outage, which includes a lost connection and the mirror's own errors. */
export function mayBeFaultOfRow(error: unknown): boolean {
  // A row was refused, but the limit of keys that are set aside has been reached.
  if (codeOf(error) === "too_large") return true;
  // Only an error that the server has sent has a severity.
  const isFromServer = Object(error).severity !== undefined;
  return isFromServer && !hasClassIn(outageClasses, error);
}

/** Wraps an error so that the change feed blames no key for it. */
export function asOutage(error: unknown): MycnetError {
  const own = error instanceof MycnetError ? error : undefined;
  return new MycnetError(own?.code ?? "unavailable", textOf(error), {
    cause: error,
    remedy: own?.remedy,
    details: { reason: outageReason },
  });
}
