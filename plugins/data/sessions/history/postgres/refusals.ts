/**
 * Classifies PostgreSQL's errors for the mirror. A refusal is caused by one row, such as by a
 * violated constraint, and that row can be set aside. An outage concerns all rows, and the mirror
 * has to wait.
 */
import { codeOf, MycnetError, textOf } from "../../../../../core/mod.ts";
import type { Connection } from "../../../shared/postgres/connections.ts";
import { outageReason } from "../problems.ts";

/**
 * The SQLSTATE classes that blame a row: data exception, constraint, triggered change, check
 * option, program limit and a trigger's own exception. Outages, locks and lack of resources have
 * others.
 */
const refusalCodes = /^(22|23|27|44|54|P0)\w{3}$/;
/**
 * The SQLSTATE classes of outages: connection, read-only server, login, database, deadlock, rights,
 * resources, lock, shutdown and I/O.
 */
const outageCodes = /^(08|25|28|3D|3F|40|42|53|55|57|58)\w{3}$/;

/** An error of either driver. */
export interface Refusal {
  readonly code: string;
}

function isRefusal(error: unknown): error is Refusal {
  return refusalCodes.test(String(Object(error).code));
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

/** Marks an error as an outage, unless a row may have caused it. */
export function withBlame(error: unknown): unknown {
  const couldNotSetAside = codeOf(error) === "too_large";
  const { severity, code } = Object(error);
  // A trigger may raise any code, so every server error besides the known outages may be a row's.
  const isOfStatement = severity !== undefined && !outageCodes.test(String(code));
  if (couldNotSetAside || isOfStatement) return error;
  const own = error instanceof MycnetError ? error : undefined;
  return new MycnetError(own?.code ?? "unavailable", textOf(error), {
    cause: error,
    remedy: own?.remedy,
    details: { reason: outageReason },
  });
}
