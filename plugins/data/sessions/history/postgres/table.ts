/**
 * Writes a feed to a table.
 *
 * Each write locks and updates the table's row in `mycnet_mirrors`. That has the epoch, which fences
 * former writers, and each shard's last position. So a repeated change is ignored, also after a
 * deletion, and the table needs no tombstones. It also counts the changes as the feed does, so
 * a database that has lost writes is noticed by any node.
 */
import {
  type FollowContext,
  type Host,
  MycnetError,
  onAbort,
  orAborted,
  type SessionChange,
} from "../../../../../core/mod.ts";
import { columnsOf, type Connection, type Pool } from "../../../../shared/postgres/connections.ts";
import { jsonbText, keyText } from "./jsonb.ts";

/** The time limits of a batch, and of the deletion that reads the whole table, in ms. */
const batchMs = 60_000;
const sweepMs = 30 * 60_000;

/** What the table holds. */
interface Progress {
  readonly type: string;
  readonly epoch: number;
  readonly listing: string;
  /** The table's file, which a `DROP` or `TRUNCATE` replaces. */
  readonly file: string;
  /** The position of each shard's last change. */
  readonly positions: Record<number, number>;
  /** The number of each shard's changes. */
  readonly counts: Record<number, number>;
  /** True once the rows of earlier listings are deleted. */
  isListed: boolean;
  /** Reveals a `DELETE` of all rows, which keeps the file. */
  hasRows: boolean;
}

/** The table of one mirror. */
export class MirrorTable {
  readonly #host: Host;
  readonly #pool: Pool;
  readonly #type: string;
  readonly #name: string;
  /** The quoted names of the table, and of `mycnet_mirrors` beside it. */
  readonly #table: string;
  readonly #mirrors: string;
  #isCreated = false;

  /** @param table has only word characters, and a dot after its schema. */
  constructor(host: Host, pool: Pool, table: string, type: string) {
    const path = table.split(".");
    const quoted = (names: string[]): string => names.map((it) => `"${it}"`).join(".");
    this.#host = host;
    this.#pool = pool;
    this.#type = type;
    this.#name = path.at(-1)!;
    this.#table = quoted(path);
    this.#mirrors = quoted(path.with(-1, "mycnet_mirrors"));
  }

  /** Stores the last change of each key. */
  write(changes: readonly SessionChange<unknown>[], context: FollowContext): Promise<void> {
    return this.#transaction(context, batchMs, async (connection, progress) => {
      const { positions, counts } = progress;
      const earlier = context.handled().counts;
      for (const [shard, { length }] of Map.groupBy(changes, (it) => it.shard)) {
        counts[shard] = earlier[shard] + length;
      }
      const latest = new Map<string, unknown[]>();
      for (const { key, state, time, shard, position } of changes) {
        if (position < (positions[shard] ?? 0)) continue;
        positions[shard] = position;
        latest.set(key, state === undefined ? [keyText(key)] : [keyText(key), state, time]);
      }
      const statement = `
        WITH batch AS (
          SELECT item->>0 AS key, item->1 AS state, (item->>2)::timestamptz AS changed_at
          FROM jsonb_array_elements($1::text::jsonb) AS item
        ), deleted AS (
          DELETE FROM ${this.#table} WHERE key IN (SELECT key FROM batch WHERE state IS NULL)
        )
        INSERT INTO ${this.#table} (key, state, changed_at, listing)
        SELECT key, state, changed_at, $2::text FROM batch WHERE state IS NOT NULL
        ON CONFLICT (key) DO UPDATE
        SET state = excluded.state, changed_at = excluded.changed_at, listing = excluded.listing`;
      const batch = jsonbText([...latest.values()]);
      const { rowCount } = await connection.query(statement, [batch, context.listing]);
      progress.hasRows = rowCount > 0 || await this.#hasRows(connection);
    });
  }

  /** Deletes the rows that a complete listing has not written. */
  removeUnlisted(context: FollowContext): Promise<void> {
    const statement = `DELETE FROM ${this.#table} WHERE listing <> $1`;
    return this.#transaction(context, sweepMs, async (connection, progress) => {
      await connection.query(statement, [context.listing]);
      progress.isListed = true;
      progress.hasRows = await this.#hasRows(connection);
    });
  }

  /** Asks for a new listing if the table has lost changes. */
  verify(context: FollowContext): Promise<void> {
    return this.#transaction(context, batchMs, () => Promise.resolve());
  }

  async #hasRows(connection: Connection): Promise<boolean> {
    return (await connection.query(this.#firstRow)).rowCount > 0;
  }

  /** It uses the index, since a scan of the table may pass many dead rows. */
  get #firstRow(): string {
    return `SELECT 1 FROM ${this.#table} ORDER BY key LIMIT 1`;
  }

  async #transaction(
    context: FollowContext,
    limitMs: number,
    work: (connection: Connection, progress: Progress) => Promise<unknown>,
  ): Promise<void> {
    const late = new AbortController();
    using _timer = this.#host.after(limitMs, () => {
      late.abort(new MycnetError("timeout", `PostgreSQL did not respond in ${limitMs} ms`));
    });
    using _stop = onAbort(context.signal, () => late.abort(context.signal.reason));
    const connection = await this.#pool.begin(late.signal);
    const run = async (): Promise<void> => {
      if (!this.#isCreated) await this.#create(connection);
      this.#isCreated = false; // A failure may mean that a table is gone.
      const progress = await this.#lock(connection, context);
      if (progress === undefined) return context.restart();
      await work(connection, progress);
      await connection.query(`UPDATE ${this.#mirrors} SET progress = $2 WHERE name = $1`, [
        this.#name,
        JSON.stringify(progress),
      ]);
      await connection.queryAndBegin("COMMIT");
      this.#isCreated = true;
    };
    await orAborted(run(), late.signal).finally(() => connection.close());
  }

  async #create(connection: Connection): Promise<void> {
    const tables = {
      [this.#mirrors]: "name text PRIMARY KEY, progress text NOT NULL",
      [this.#table]:
        "key text PRIMARY KEY, state jsonb NOT NULL, changed_at timestamptz NOT NULL, listing text NOT NULL",
    };
    for (const [name, columns] of Object.entries(tables)) {
      // IF NOT EXISTS would need the right to create tables.
      const missing = await connection.query("SELECT 1 WHERE to_regclass($1) IS NULL", [name]);
      if (missing.rowCount > 0) await connection.query(`CREATE TABLE ${name} (${columns})`);
    }
    await connection.query(
      `INSERT INTO ${this.#mirrors} VALUES ($1, 'null') ON CONFLICT DO NOTHING`,
      [this.#name],
    );
  }

  /** Returns the progress for this write, or undefined if the table lacks earlier changes. */
  async #lock(connection: Connection, context: FollowContext): Promise<Progress | undefined> {
    const { epoch, listing, isFromStart } = context;
    // The timeout frees the lock of a writer that has frozen.
    const [text, file, firstRow] = columnsOf(
      await connection.query(
        `SELECT progress, pg_relation_filenode($2::text::regclass), (${this.#firstRow}),
         set_config('idle_in_transaction_session_timeout', '30s', true)
       FROM ${this.#mirrors} WHERE name = $1 FOR UPDATE`,
        [this.#name, this.#table],
      ),
    );
    if (text === undefined) return undefined;
    const stored: Progress | null = JSON.parse(text);
    if (stored !== null && (stored.type !== this.#type || stored.epoch > epoch)) {
      const writer = stored.type === this.#type
        ? "a later consumer or another cluster"
        : `the type "${stored.type}"`;
      throw new MycnetError(
        "conflict",
        `the table ${this.#table} belongs to ${writer}; choose another, or delete its row in mycnet_mirrors`,
      );
    }
    const empty = { positions: {}, counts: {}, isListed: false, hasRows: false };
    const isContinued = stored?.listing === listing;
    if (!isContinued && !isFromStart) return undefined;
    const progress: Progress = isContinued
      ? { ...stored, epoch }
      : { ...empty, type: this.#type, epoch, listing, file };
    const wasEmptied = progress.file !== file || (progress.hasRows && firstRow !== "1");
    return wasEmptied || isBehind(progress, context) ? undefined : progress;
  }
}

/** True if the feed has had writes confirmed that the database no longer has. */
function isBehind(progress: Progress, context: FollowContext): boolean {
  const { counts, isListed } = context.handled();
  if (isListed && !progress.isListed) return true;
  return counts.some((count, shard) => count > (progress.counts[shard] ?? 0));
}
