/** One interface over the `pg` and `postgres` drivers, neither of which is imported. */
import { type Host, MycnetError, raceTimeout } from "../../../../core/mod.ts";

/** The result of a statement. */
export interface PostgresResult<Row> {
  /** The returned rows. */
  readonly rows: Row[];
  /** The number of rows that the statement returned or changed. */
  readonly rowCount: number;
}

/** The members of a `pg` Pool that the participant uses. */
export interface PgPool {
  /** The number of connections. A single `Client` lacks it. */
  readonly totalCount: number;
  /** Checks out a connection. */
  connect(): Promise<unknown>;
  /** Runs a statement on any connection. */
  query(text: string): Promise<unknown>;
}

/** The members of a `postgres` client that the participant uses. */
export interface PostgresJsClient {
  /** Runs a callback in a transaction on one connection. */
  begin(run: (sql: unknown) => Promise<void>): Promise<unknown>;
  /** Runs a statement on any connection. */
  unsafe(text: string): PromiseLike<unknown>;
}

/** The result of any statement. */
export type Result = PostgresResult<Record<string, unknown>>;

/**
 * A reserved connection. It is inside a transaction block between any two calls that succeed, so a
 * pooler in transaction mode cannot give its server connection to a client that waits for its locks.
 */
export interface Connection {
  query(text: string, values?: readonly unknown[]): Promise<Result>;
  /** Runs statements that end the transaction block, then a BEGIN. */
  queryAndBegin(text: string): Promise<Result>;
  /** Runs a ROLLBACK, a statement that needs to be outside a transaction block, and a BEGIN. */
  queryOutside(text: string): Promise<void>;
  /**
   * Rolls back and returns the connection to its pool, unless it has turned out to be read-only.
   * Never throws, and is safe to repeat.
   * @returns false if it had to drop the connection, where a statement may still be running.
   */
  close(): Promise<boolean>;
}

/** A connection pool. */
export interface Pool {
  /** Runs a statement on any connection. @throws `timeout`. */
  query(text: string): Promise<Result>;
  /** Starts a transaction block, unless the signal aborts. */
  begin(signal: AbortSignal): Promise<Connection>;
}

/** How long a statement in flight may go on when its connection is closed, in ms. */
export const closeGraceMs = 100;
/** How long the participant waits for a statement of its own, including its connection, in ms. */
export const responseMs = 15_000;

/**
 * Ends the session if it can only read. During a failover a pool may connect to a standby, or to a
 * primary that is being demoted, and would use that connection for ever. The server has to end it:
 * `postgres` cannot drop one connection, and a pooler would keep its own.
 */
export const endIfReadOnlySql = "SELECT pg_terminate_backend(pg_backend_pid()) " +
  "WHERE current_setting('transaction_read_only') = 'on'";

/** The SQLSTATE codes with which a standby refuses writes, serializable mode and WAL functions. */
const readOnlyCodes: readonly unknown[] = ["25006", "0A000", "55000"];

/** True if an error may come from a connection that can only read. Each code has other causes too. */
export function suggestsReadOnly(error: unknown): boolean {
  return readOnlyCodes.includes(Object(error).code);
}

/** Returns the result of `work`. @throws `timeout` after {@linkcode responseMs}. */
export function inTime<T>(host: Host, work: Promise<T>): Promise<T> {
  return raceTimeout(host, responseMs, work, () => {
    throw new MycnetError("timeout", `PostgreSQL did not respond in ${responseMs} ms`);
  });
}

/** Checks whether `work` settles within `limitMs`. */
export function settles(host: Host, limitMs: number, work: PromiseLike<unknown>): Promise<boolean> {
  return raceTimeout(host, limitMs, Promise.allSettled([work]).then(() => true), () => false);
}

/** Returns the columns of a result's first row. A driver may be configured to rename them. */
export function columnsOf({ rows: [row] }: Result): string[] {
  return Object.values(row ?? {}).map(String);
}
