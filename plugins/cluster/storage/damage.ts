/** Names the file in the errors of a damaged database. SQLite finds most damage only in a query. */
import type { DatabaseSync } from "node:sqlite";
import { MycnetError, textOf } from "../../../core/mod.ts";
import { remedyFor, showsDamage, sqliteFaultOf } from "../../shared/storage/sqlite_errors.ts";

/** The error for a database that SQLite has refused. */
export function unusable(path: string, cause: unknown): MycnetError {
  const why = sqliteFaultOf(cause) === "truncated"
    ? "it is truncated, and so malformed"
    : textOf(cause);
  return new MycnetError("unavailable", `the database ${path} cannot be used: ${why}`, {
    cause,
    remedy: remedyFor(cause),
  });
}

/** Makes a connection and its statements throw {@linkcode unusable} for damage, and only for that. */
export function reportDamage(database: DatabaseSync, path: string): void {
  function guarded<A extends unknown[], R>(method: (...args: A) => R): (...args: A) => R {
    return (...args) => {
      try {
        return method(...args);
      } catch (error) {
        throw showsDamage(error, "user") ? unusable(path, error) : error;
      }
    };
  }
  const prepare = guarded(database.prepare.bind(database));
  database.exec = guarded(database.exec.bind(database));
  database.prepare = (...args) => {
    const statement = prepare(...args);
    return Object.assign(statement, {
      run: guarded(statement.run.bind(statement)),
      get: guarded(statement.get.bind(statement)),
      all: guarded(statement.all.bind(statement)),
    });
  };
}
