/** PostgreSQL as a participant, through `PREPARE TRANSACTION` and `pg_prepared_xacts`. */
import {
  codeOf,
  createHost,
  MycnetError,
  oneOf,
  option,
  type OptionRules,
  parseDuration,
  type Participant,
  validateStrictly,
} from "../../../../core/mod.ts";
import { workLost } from "../failover.ts";
import { type Database, literal, PostgresBranch, type PostgresTransaction } from "./branch.ts";
import type { PgPool, PostgresJsClient } from "../../shared/postgres/connections.ts";
import { WoundWait } from "./deadlocks.ts";
import { poolOf } from "../../shared/postgres/drivers.ts";
import { Receipts } from "./receipts.ts";

/** Options of {@linkcode postgresParticipant}. */
export interface PostgresOptions {
  /** The isolation level. Default `"serializable"`. */
  readonly isolation?: "serializable" | "repeatable read" | "read committed" | undefined;
  /**
   * How long a statement waits for a lock before the transaction is retried: `"1s"` (the default)
   * or milliseconds. This breaks the deadlocks that are not detected sooner.
   */
  readonly lockTimeout?: number | string | undefined;
}

const optionRules: OptionRules<PostgresOptions> = {
  isolation: oneOf(["serializable", "repeatable read", "read committed"]),
  lockTimeout: option.duration,
};

const undefinedObject = "42704";

/**
 * Creates the participant for a PostgreSQL database, version 13 or later. The server needs
 * `max_prepared_transactions` above 0.
 * @param name the database's cluster-wide name. Use the same one on every node.
 * @param client a `Pool` of the `pg` package, or a client of the `postgres` package.
 * @throws `invalid_argument`.
 */
export function postgresParticipant(
  name: string,
  client: PgPool | PostgresJsClient,
  options: PostgresOptions = {},
): Participant<PostgresTransaction> {
  validateStrictly("postgresParticipant", options, optionRules);
  // The drivers do real I/O, so their timeouts need real time.
  const host = createHost();
  const pool = poolOf("postgresParticipant", client, host);
  const receipts = new Receipts(pool);
  const database: Database = {
    name,
    pool,
    receipts,
    woundWait: new WoundWait(host),
    isolation: options.isolation ?? "serializable",
    lockMs: Math.max(1, Math.ceil(parseDuration(options.lockTimeout ?? 1000, "lockTimeout"))),
    held: new Map(),
  };
  return {
    name,
    begin: (context) => PostgresBranch.begin(database, context),
    commit: (xid) => finish(database, "COMMIT", xid),
    abort: (xid) => finish(database, "ROLLBACK", xid),
    async listPrepared() {
      // A standby would list nothing, as if all work had ended. It refuses the first statement.
      const { rows } = await pool.query(
        "SET TRANSACTION READ WRITE; " +
          "SELECT gid FROM pg_prepared_xacts WHERE database = current_database()",
      );
      return rows.map((it) => `${Object.values(it)[0]}`);
    },
    hasCommitted: (xid, receipt) => receipts.hasCommitted(xid, receipt),
  };
}

/** Ends prepared work. If the server does not have it, asks what became of its transaction. */
async function finish(database: Database, verb: "COMMIT" | "ROLLBACK", xid: string): Promise<void> {
  const { name, pool, receipts, held } = database;
  const statement = `${verb} PREPARED ${literal(xid)}`;
  // A branch ends on its own connection: all others may be waiting for its locks.
  const own = held.get(xid);
  const connection = own?.connection;
  if (own !== undefined) own.connection = undefined;
  try {
    await (connection?.queryOutside(statement) ?? pool.query(statement));
    return;
  } catch (error) {
    if (codeOf(error) !== undefinedObject) {
      void connection?.close();
      throw error;
    }
  }
  const status = await receipts.statusOf(xid, own?.position, connection);
  if (verb === "COMMIT" && status !== undefined && status !== "committed") throw workLost(name);
  if (verb === "ROLLBACK" && status === "in progress") {
    throw new MycnetError("conflict", `the transaction on "${name}" is still running`);
  }
}
