/** One attempt's transaction on one PostgreSQL connection, from BEGIN to PREPARE TRANSACTION. */
import {
  codeOf,
  MycnetError,
  orAborted,
  textOf,
  type TransactionBranch,
} from "../../../../core/mod.ts";
import type { OnePhaseBranch } from "../attempt.ts";
import type { Receipted } from "../failover.ts";
import {
  columnsOf,
  type Connection,
  type Pool,
  type PostgresResult,
  type Result,
} from "../../shared/postgres/connections.ts";
import { type Context, showAgeSql, type WoundWait } from "./deadlocks.ts";
import { type LogPosition, receiptOf, type Receipts, type Server } from "./receipts.ts";
import { endsTransaction } from "./statements.ts";

/** A database inside a transaction, as `tx.use` returns it. */
export interface PostgresTransaction {
  /** Runs a statement with the parameters `$1`, `$2` and so on. Throws the driver's errors. */
  query<Row = Record<string, unknown>>(
    text: string,
    values?: readonly unknown[],
  ): Promise<PostgresResult<Row>>;
}

/** The state that the branches of a participant share. */
export interface Database {
  readonly name: string;
  readonly pool: Pool;
  readonly receipts: Receipts;
  readonly woundWait: WoundWait;
  readonly isolation: string;
  readonly lockMs: number;
  /** The branches between the end of their prepare and their release, by xid. */
  readonly held: Map<string, { connection?: Connection; readonly position?: LogPosition }>;
}

/** The values that the server reported at the start of a transaction. */
interface Started {
  readonly server: Server;
  readonly id: string;
  readonly pid: string;
  /** The statements that return to the connection's own user and role. */
  readonly resetRoleSql: string;
}

/** The SQLSTATE codes serialization_failure, deadlock_detected and lock_not_available. */
const retryable: readonly unknown[] = ["40001", "40P01", "55P03"];
const inFailedTransaction = "25P02";
const featureNotSupported = "0A000";
const notifyRemedy = "A statement or a trigger ran NOTIFY, pg_notify or LISTEN. Notify after the " +
  "transaction, or use only this database in it, with no idempotencyKey and at least 2 attempts.";
const unpreparableRemedy =
  "Do that work, such as using a temporary table, outside the transaction.";
/** The name of a setting that does not exist. Reading it raises an error that quotes it. */
const endedByStatement = "mycnet: ended by a statement";
const raiseSql = `SELECT current_setting('${endedByStatement}')`;
/**
 * Makes the server refuse COMMIT and PREPARE TRANSACTION. A commit has to run the query of a cursor
 * WITH HOLD, which fails, and a transaction with such a cursor cannot be prepared.
 */
const forbidCommitSql = `DECLARE mycnet_guard CURSOR WITH HOLD FOR ${raiseSql}`;

/** Quotes an xid. @throws `invalid_argument`. */
export function literal(xid: string): string {
  if (/^[\w.,:=-]{1,199}$/.test(xid)) return `'${xid}'`;
  throw new MycnetError("invalid_argument", `${JSON.stringify(xid)} is not a transaction's xid`);
}

/** A branch. Its statements run one at a time. */
export class PostgresBranch {
  readonly #database: Database;
  readonly #context: Context;
  readonly #connection: Connection;
  readonly #started: Started;
  #queue: Promise<unknown> = Promise.resolve();
  #isOpen = true;
  #showsAge: boolean;
  #watch: Disposable | undefined;
  #lastError: unknown;
  /** Why the server's transaction is gone. A further statement would commit by itself. */
  #gone: { readonly error: unknown } | undefined;
  #xid = "";

  private constructor(
    database: Database,
    context: Context,
    connection: Connection,
    started: Started,
    showsAge: boolean,
  ) {
    this.#database = database;
    this.#context = context;
    this.#connection = connection;
    this.#started = started;
    this.#showsAge = showsAge;
    this.#startWatch(true);
  }

  /** Starts a transaction. The result is a plain object, so that a wrapper can spread it. */
  static async begin(
    database: Database,
    context: Context,
  ): Promise<TransactionBranch<PostgresTransaction> & Receipted & { onePhase: OnePhaseBranch }> {
    const { signal } = context;
    const server = await orAborted(database.receipts.server(), signal);
    const wait = database.woundWait.connecting(context);
    const connection = await database.pool.begin(signal).finally(wait[Symbol.dispose]);
    try {
      const showsAge = context.isDistributed === true;
      const sql = startSql(database, context, server);
      const result = await orAborted(connection.query(sql), signal);
      const [id, pid, resetRoleSql, timeline, slots] = columnsOf(result);
      if (slots === "0") throw twoPhaseCommitDisabled(database.name);
      const started = { server, id, pid, resetRoleSql };
      const branch = new PostgresBranch(database, context, connection, started, showsAge);
      return {
        handle: { query: (text, values) => branch.#trackedQuery(text, values) as never },
        receipt: receiptOf(server, timeline, id),
        isRevertible: true,
        prepare: (xid) => branch.#prepare(xid),
        onePhase: { validate: () => branch.#validate(), commit: () => branch.#commit() },
        release: () => branch.#release(),
      };
    } catch (error) {
      void connection.close();
      throw error;
    }
  }

  #trackedQuery(text: string, values: readonly unknown[] | undefined): Promise<Result> {
    const result = this.#query(text, values);
    return this.#context.track?.(result) ?? result;
  }

  async #query(text: string, values: readonly unknown[] | undefined): Promise<Result> {
    const context = this.#context;
    context.signal.throwIfAborted();
    if (!this.#isOpen) {
      const error = this.#misuse("has ended");
      context.reportRefusal?.(error);
      throw error;
    }
    if (endsTransaction(text)) throw this.#misuse("cannot be ended by a statement");
    return await this.#inOrder(async () => {
      this.#startWatch(false);
      try {
        if (context.isDistributed && !this.#showsAge) await this.#showAge();
        return await this.#connection.query(text, values);
      } catch (error) {
        throw await this.#afterError(error);
      } finally {
        this.#startWatch(true);
      }
    });
  }

  async #showAge(): Promise<void> {
    try {
      await this.#connection.query(showAgeSql(this.#context.id));
      this.#showsAge = true;
    } catch (error) {
      // The next statement may be a ROLLBACK TO.
      if (codeOf(error) !== inFailedTransaction) throw error;
    }
  }

  /** Asks the server whether the transaction has survived an error. Returns the error to throw. */
  async #afterError(error: unknown): Promise<unknown> {
    try {
      await this.#connection.query(this.#checkSql());
    } catch (state) {
      if (codeOf(state) === inFailedTransaction) return error;
      const isEnded = textOf(state).includes(endedByStatement);
      this.#gone = { error: isEnded ? this.#misuse("cannot be ended by a statement") : error };
      return this.#gone.error;
    }
    return error;
  }

  /** Returns a statement that fails unless the connection is in this branch's transaction. */
  #checkSql(): string {
    const id = "pg_current_xact_id_if_assigned()::text";
    return `${raiseSql} WHERE ${id} IS DISTINCT FROM '${this.#started.id}'`;
  }

  /** Returns the statements that precede a prepare or a commit. */
  #closingSql(): string {
    return [
      // In a failed transaction PREPARE rolls back without an error, but this reports it.
      this.#checkSql(),
      // Deferred triggers run as the body's role. The prepared work must belong to the pool's role,
      // because only its owner can finish it.
      "SET CONSTRAINTS ALL IMMEDIATE",
      this.#started.resetRoleSql,
      "CLOSE ALL",
    ].join("; ");
  }

  async #prepare(xid: string): Promise<void> {
    const { held } = this.#database;
    const { id, server: { positionSql } } = this.#started;
    const connection = this.#connection;
    this.#end();
    const sql = [
      this.#closingSql(),
      `PREPARE TRANSACTION ${literal(xid)}`,
      `SELECT ${positionSql ?? 1}`,
    ].join("; ");
    let position: LogPosition | undefined;
    this.#xid = xid;
    try {
      const [start, lsn] = columnsOf(await this.#inOrder(() => connection.queryAndBegin(sql)));
      if (positionSql !== undefined) position = { id, start, lsn };
    } catch (error) {
      if (codeOf(error) !== featureNotSupported) throw this.#closingError(error);
      const hasNotified = textOf(error).includes("NOTIFY");
      if (hasNotified) this.#context.needsOnePhase = true;
      // It stays the driver's error, whose code programs test.
      const remedy = hasNotified ? notifyRemedy : unpreparableRemedy;
      throw Object.assign(error as Error, { remedy });
    } finally {
      if (this.#xid === xid) held.set(xid, { connection, position });
    }
  }

  async #validate(): Promise<void> {
    this.#end();
    try {
      await this.#inOrder(() => this.#connection.query(this.#closingSql()));
    } catch (error) {
      throw this.#closingError(error);
    }
  }

  async #commit(): Promise<boolean> {
    try {
      await this.#inOrder(() => this.#connection.queryAndBegin("COMMIT"));
      return true;
    } catch (error) {
      if (retryable.includes(codeOf(error))) return false;
      throw error;
    }
  }

  /** Returns the error to throw for one of the closing statements. */
  #closingError(error: unknown): unknown {
    if (textOf(error).includes(endedByStatement)) return this.#misuse("was ended by a statement");
    if (codeOf(error) !== inFailedTransaction) return error;
    const { name } = this.#database;
    const message = `a statement on "${name}" failed, so the transaction cannot commit`;
    return new MycnetError("transaction_aborted", message, {
      cause: this.#lastError,
      remedy: "Let the error leave the body, or use SAVEPOINT and ROLLBACK TO around it.",
    });
  }

  async #release(): Promise<void> {
    const { pool, held } = this.#database;
    const { id, pid } = this.#started;
    this.#end();
    held.delete(this.#xid);
    this.#xid = "";
    if (await this.#connection.close()) return;
    // A statement outlives its connection, and keeps its locks.
    await pool.query(
      "SELECT pg_terminate_backend(pid) FROM pg_stat_activity " +
        `WHERE pid = ${pid} AND backend_xid::text = '${BigInt.asUintN(32, BigInt(id))}'`,
    ).catch(() => {});
  }

  #end(): void {
    this.#isOpen = false;
    this.#watch?.[Symbol.dispose]();
  }

  #startWatch(isIdle: boolean): void {
    this.#watch?.[Symbol.dispose]();
    if (!this.#isOpen) return;
    const query = (text: string) => this.#inOrder(() => this.#connection.query(text));
    this.#watch = this.#database.woundWait.watch(this.#context, isIdle ? query : undefined);
  }

  #inOrder<T>(work: () => Promise<T>): Promise<T> {
    const result = this.#queue.then(() => this.#gone ? Promise.reject(this.#gone.error) : work());
    this.#queue = result.catch((error) => {
      if (codeOf(error) !== inFailedTransaction) this.#lastError = error;
      if (retryable.includes(codeOf(error))) this.#context.retry(error);
    });
    return result;
  }

  #misuse(problem: string): MycnetError {
    const message = `the transaction on "${this.#database.name}" ${problem}`;
    return new MycnetError("invalid_argument", message, {
      remedy: "Await all statements in the body. Return from it to commit, or throw to abort.",
    });
  }
}

/** Returns the statements that set up a transaction. */
function startSql({ isolation, lockMs }: Database, context: Context, server: Server): string {
  // The server's own timeouts release the locks of a coordinator that is paused or cut off.
  const leftMs = Math.ceil(context.deadline()) + 1000;
  return [
    `SET TRANSACTION ISOLATION LEVEL ${isolation}`,
    `SET LOCAL lock_timeout = ${lockMs}`,
    `SET LOCAL statement_timeout = ${leftMs}`,
    `SET LOCAL idle_in_transaction_session_timeout = ${leftMs}`,
    forbidCommitSql,
    ...context.isDistributed ? [showAgeSql(context.id)] : [],
    "SELECT pg_current_xact_id()::text AS id, pg_backend_pid() AS pid, " +
    "format('SET SESSION AUTHORIZATION %L; SET ROLE %L', session_user, current_setting('role')), " +
    `${server.timelineSql} AS timeline, current_setting('max_prepared_transactions') AS slots`,
  ].join("; ");
}

function twoPhaseCommitDisabled(name: string): MycnetError {
  return new MycnetError(
    "config_invalid",
    `the database "${name}" has max_prepared_transactions = 0, which disables two-phase commit`,
    {
      remedy: "Run ALTER SYSTEM SET max_prepared_transactions = 100 (at least max_connections), " +
        "then restart PostgreSQL.",
    },
  );
}
