/**
 * Evidence of what became of a PostgreSQL transaction, from `pg_xact_status`.
 *
 * A promoted standby reuses the transaction ids that it had not received. So a receipt is the id
 * after a tag of the server and its timeline, and counts only where both are the same.
 */
import { xidTag } from "@mycnet/protocols/transactions";
import { codeOf } from "../../../../core/mod.ts";
import { revertibleReceipt } from "../failover.ts";
import { columnsOf, type Pool } from "../../shared/postgres/connections.ts";

/** The SQLSTATE codes of a function that is forbidden, missing, unsupported or turned off. */
const unavailableFunction: readonly unknown[] = ["42501", "42883", "0A000", "55000"];
/** The SQLSTATE code for a transaction id that the server has not assigned yet. */
const futureId = "22023";
const firstTimeline = "00000001";
const timelineSql = "left(pg_walfile_name(pg_current_wal_flush_lsn()), 8)";
const startSql = "extract(epoch FROM pg_postmaster_start_time())::text";

/** Where a prepare is in the write-ahead log. Only its coordinator knows that. */
export interface LogPosition {
  /** The transaction's id. */
  readonly id: string;
  /** The start time of the server that prepared it. */
  readonly start: string;
  /** A log sequence number at or after the prepare. */
  readonly lsn: string;
}

/** A server's identity and timeline, as far as it reveals them. */
export interface Server {
  /** Its system identifier, or "". Another cluster may use the participant's name for another. */
  readonly id: string;
  /** The SQL expression for its timeline. */
  readonly timelineSql: string;
  /** The SQL columns for `start` and `lsn` of a {@linkcode LogPosition}, if it has them. */
  readonly positionSql: string | undefined;
}

/** Returns the receipt of a transaction. */
export function receiptOf(server: Server, timeline: string, id: string): string {
  return xidTag(timeline === firstTimeline ? server.id : `${server.id}/${timeline}`) + id;
}

/** Checks the receipts of one database. */
export class Receipts {
  readonly #pool: Pool;
  #server: Promise<Server> | undefined;

  constructor(pool: Pool) {
    this.#pool = pool;
  }

  /** Asks the server once. */
  server(): Promise<Server> {
    return this.#server ??= this.#readServer().catch((error) => {
      this.#server = undefined;
      throw error;
    });
  }

  /** Returns true only if the transaction of a receipt is known to have committed. */
  async hasCommitted(xid: string, receipt: string | undefined): Promise<boolean> {
    if (receipt === undefined || (await this.server()).id === "") return false;
    // Older receipts name no timeline.
    const anyTimeline = receiptIn(xid) === undefined;
    return await this.#status(receipt, anyTimeline, this.#pool) === "committed";
  }

  /** Returns `committed`, `aborted`, `in progress` or `unknown`, or undefined without a receipt. */
  async statusOf(
    xid: string,
    position: LogPosition | undefined,
    connection: Pick<Pool, "query"> = this.#pool,
  ): Promise<string | undefined> {
    const receipt = receiptIn(xid);
    if (position === undefined) return receipt && await this.#status(receipt, false, connection);
    // The id has not been reused if the server is the same, or has replayed the prepare.
    const { id, start, lsn } = position;
    const [status] = await read(
      connection,
      `SELECT pg_xact_status('${id}') WHERE ${startSql} = '${start}' OR ` +
        `coalesce(pg_last_wal_replay_lsn() >= '${lsn}', true)`,
      [futureId],
    );
    return status ?? "unknown";
  }

  async #status(receipt: string, anyTimeline: boolean, on: Pick<Pool, "query">): Promise<string> {
    const id = /^\w{8}(\d+)$/.exec(receipt)?.[1];
    if (id === undefined) return "unknown";
    const server = await this.server();
    const sql = `SELECT pg_xact_status('${id}') AS status, ${server.timelineSql} AS timeline`;
    const [status = "unknown", timeline] = await read(on, sql, [futureId]);
    const timelines = anyTimeline ? [timeline, firstTimeline] : [timeline];
    return timelines.some((it) => receiptOf(server, it, id) === receipt) ? status : "unknown";
  }

  async #readServer(): Promise<Server> {
    const optional = (sql: string) => read(this.#pool, `SELECT ${sql}`, unavailableFunction);
    const [id = ""] = await optional("system_identifier::text FROM pg_control_system()");
    // On a standby the first column fails, with an error that is not remembered.
    const { length } = await optional(
      `pg_current_xact_id(), ${timelineSql}, ${startSql}, pg_last_wal_replay_lsn()`,
    );
    if (length === 0) return { id, timelineSql: `'${firstTimeline}'`, positionSql: undefined };
    const positionSql = `${startSql} AS start, pg_current_wal_flush_lsn()::text AS lsn`;
    return { id, timelineSql, positionSql };
  }
}

/** Returns the receipt in a branch's xid, if its coordinator has marked it as revertible. */
function receiptIn(xid: string): string | undefined {
  const at = xid.lastIndexOf(":");
  return revertibleReceipt(xid.slice(0, at), xid.slice(at + 1));
}

/** Returns the columns of a query, or none if it fails with one of the `expected` codes. */
function read(on: Pick<Pool, "query">, sql: string, expected: readonly unknown[]) {
  return on.query(sql).then(columnsOf, (error): string[] => {
    if (expected.includes(codeOf(error))) return [];
    throw error;
  });
}
