/**
 * Writes a change feed to a PostgreSQL table.
 *
 * The feed delivers at least once, a replaced node may still write, and the database may lose
 * writes in a failover. So each transaction locks and updates a row of progress in
 * `mycnet_mirrors`:
 * - Its epoch is a fencing token, which refuses former writers.
 * - Its positions are each shard's high-water mark. A repeated change is ignored, even after a
 *   deletion, so the table needs no tombstones.
 * - Its counts of changes must match the feed's. If they are lower, writes were lost, and the
 *   mirror starts a new listing, which is a pass over all sessions.
 * - It names the cluster that owns the table, since the epochs of two clusters cannot be compared.
 */
import {
  type FollowContext,
  type Host,
  MycnetError,
  onAbort,
  orAborted,
  type SessionChange,
} from "../../../../../core/mod.ts";
import { columnsOf, type Connection, type Pool } from "../../../shared/postgres/connections.ts";
import { asOutage, mayBeFaultOfRow } from "./refusals.ts";
import { RowWriter } from "./row_writer.ts";
import { Sweep } from "./sweep.ts";

/** The time limits of a batch, and of the deletion that reads the whole table, in ms. */
const batchMs = 60_000;
const sweepMs = 30 * 60_000;
/**
 * The settings of each transaction.
 * - The mirror's time limit replaces the database's, under which a long sweep would always fail.
 *   `transaction_timeout` exists from PostgreSQL 17 on.
 * - `lock_timeout` ends a wait for a user's lock, which would outlive a dropped connection.
 * - The idle timeout frees the locks of a writer that has frozen.
 * - Immediate constraints fail at the row that violates them, and not at the commit.
 */
const settingsSql = (limitMs: number): string =>
  `SET LOCAL statement_timeout = ${limitMs};
  SELECT set_config('transaction_timeout', '0', true)
  WHERE current_setting('transaction_timeout', true) IS NOT NULL;
  SET LOCAL lock_timeout = '20s';
  SET LOCAL idle_in_transaction_session_timeout = '30s';
  SET CONSTRAINTS ALL IMMEDIATE`;

/** What a mirror writes, and where. */
export interface MirrorTarget {
  /** It has only word characters, and a dot after its schema. */
  readonly table: string;
  readonly type: string;
  /** See `MirrorOptions.takeOverFrom`. */
  readonly takeOverFrom: string | undefined;
}

/** The table's row in `mycnet_mirrors`. */
interface Progress {
  readonly type: string;
  /** An older table has none. The first cluster that writes it then owns it. */
  readonly cluster?: string;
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
  /** The keys whose last change PostgreSQL has refused. */
  refused?: string[];
}

/** The table of one mirror. */
export class MirrorTable {
  readonly #host: Host;
  readonly #pool: Pool;
  readonly #type: string;
  readonly #takeOverFrom: string | undefined;
  readonly #name: string;
  /** The quoted names of the table, and of `mycnet_mirrors` beside it. */
  readonly #table: string;
  readonly #mirrors: string;
  /** True if the last transaction has committed, so that both tables need no check. */
  #isCreated = false;

  constructor(host: Host, pool: Pool, { table, type, takeOverFrom }: MirrorTarget) {
    const path = table.split(".");
    const quoted = (names: string[]): string => names.map((it) => `"${it}"`).join(".");
    this.#host = host;
    this.#pool = pool;
    this.#type = type;
    this.#takeOverFrom = takeOverFrom;
    this.#name = path.at(-1)!;
    this.#table = quoted(path);
    this.#mirrors = quoted(path.with(-1, "mycnet_mirrors"));
  }

  /** Stores the last change of each key, and sets aside the keys whose rows are refused. */
  write(changes: readonly SessionChange<unknown>[], context: FollowContext): Promise<void> {
    return this.#transaction(context, batchMs, async (connection, progress) => {
      const { latest, repeated } = advance(progress, changes, context.handled().counts);
      const refused = new Set(progress.refused);
      // A batch is repeated if it was committed here, but the feed did not store its progress. The
      // feed has then forgotten the keys that were refused, and would never retry them.
      for (const key of repeated.intersection(refused).difference(latest)) {
        context.setAside(key, "PostgreSQL has refused its row");
      }
      const writer = new RowWriter(connection, this.#table, context, refused);
      await writer.write([...latest.values()]);
      progress.refused = [...refused];
      progress.hasRows = writer.hasStored || await this.#hasRows(connection);
    }).catch((error) => {
      throw mayBeFaultOfRow(error) ? error : asOutage(error);
    });
  }

  /**
   * Deletes the rows that a complete listing has not written, and sets aside those that are
   * refused.
   * @throws `conflict` for a row that it can neither delete nor set aside. The others are gone.
   */
  async removeUnlisted(context: FollowContext): Promise<void> {
    let failure: Error | undefined;
    await this.#transaction(context, sweepMs, async (connection, progress) => {
      const refused = new Set(progress.refused);
      const sweep = new Sweep(connection, this.#table, context, refused);
      await sweep.run();
      failure = sweep.failure;
      progress.refused = [...refused];
      progress.isListed = true;
      progress.hasRows = await this.#hasRows(connection);
    });
    if (failure !== undefined) throw failure;
  }

  /** Asks for a new listing if the table has lost changes. */
  verify(context: FollowContext): Promise<void> {
    return this.#transaction(context, batchMs, () => Promise.resolve());
  }

  async #hasRows(connection: Connection): Promise<boolean> {
    return (await connection.query(this.#firstRow)).rowCount > 0;
  }

  /**
   * A query for any one row. It uses the index, since a scan of the table may pass many dead rows.
   */
  get #firstRow(): string {
    return `SELECT 1 FROM ${this.#table} ORDER BY key LIMIT 1`;
  }

  /** Runs `work` with the locked progress, and stores the progress with its writes. */
  async #transaction(
    context: FollowContext,
    limitMs: number,
    work: (connection: Connection, progress: Progress) => Promise<unknown>,
  ): Promise<void> {
    const ended = new AbortController();
    using _timer = this.#host.after(limitMs, () => {
      ended.abort(new MycnetError("timeout", `PostgreSQL did not respond in ${limitMs} ms`));
    });
    using _stop = onAbort(context.signal, () => ended.abort(context.signal.reason));
    const cluster = await context.clusterId();
    const connection = await this.#pool.begin(ended.signal);
    const run = async (): Promise<void> => {
      await connection.query(settingsSql(limitMs));
      if (!this.#isCreated) await this.#create(connection);
      this.#isCreated = false; // A failure may mean that a table is gone.
      const progress = await this.#lockProgress(connection, context, cluster);
      if (progress === "lacksChanges") return context.restart();
      await work(connection, progress);
      await connection.query(`UPDATE ${this.#mirrors} SET progress = $2 WHERE name = $1`, [
        this.#name,
        JSON.stringify(progress),
      ]);
      await connection.queryAndBegin("COMMIT");
      this.#isCreated = true;
    };
    await orAborted(run(), ended.signal).finally(() => connection.close());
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

  /** Locks and returns the progress for this write, unless the table needs a new listing. */
  async #lockProgress(
    connection: Connection,
    context: FollowContext,
    cluster: string,
  ): Promise<Progress | "lacksChanges"> {
    const { epoch, listing, isFromStart } = context;
    const [text, file, firstRow] = columnsOf(
      await connection.query(
        `SELECT progress, pg_relation_filenode($2::text::regclass), (${this.#firstRow})
       FROM ${this.#mirrors} WHERE name = $1 FOR UPDATE`,
        [this.#name, this.#table],
      ),
    );
    // The row of progress was deleted. A row that `#create` has just added holds `null`.
    if (text === undefined) return "lacksChanges";
    const stored: Progress | null = JSON.parse(text);
    if (stored !== null) this.#checkOwner(stored, cluster, epoch);
    const empty = { positions: {}, counts: {}, isListed: false, hasRows: false };
    const isContinued = stored?.listing === listing;
    // The feed is in the middle of a listing whose start this table has not seen.
    if (!isContinued && !isFromStart) return "lacksChanges";
    const progress: Progress = isContinued
      ? { ...stored, cluster, epoch }
      : { ...empty, type: this.#type, cluster, epoch, listing, file };
    const wasTruncated = progress.file !== file;
    // `firstRow` is "1" if the table has any row.
    const wereRowsDeleted = progress.hasRows && firstRow !== "1";
    return wasTruncated || wereRowsDeleted || isBehind(progress, context)
      ? "lacksChanges"
      : progress;
  }

  /** @throws `conflict` if the table is another writer's. */
  #checkOwner(stored: Progress, cluster: string, epoch: number): void {
    const belongsTo = (owner: string, remedy: string): MycnetError =>
      new MycnetError("conflict", `the table ${this.#table} belongs to ${owner}; ${remedy}`);
    const remedy = "choose another, or delete its row in mycnet_mirrors";
    if (stored.type !== this.#type) throw belongsTo(`the type "${stored.type}"`, remedy);
    const { cluster: owner = cluster } = stored;
    if (owner === cluster) {
      if (stored.epoch > epoch) throw belongsTo("a later consumer or another cluster", remedy);
    } else if (owner !== this.#takeOverFrom) {
      const option = `takeOverFrom: ${JSON.stringify(owner)}`;
      throw belongsTo("another cluster", `choose another, or replace its rows with { ${option} }`);
    }
  }
}

/**
 * Advances the progress past a batch. Returns the last new change of each key, and the keys with a
 * change that the table has seen before.
 * @param countsBefore the number of each shard's changes before this batch.
 */
function advance(
  { positions, counts }: Progress,
  changes: readonly SessionChange<unknown>[],
  countsBefore: readonly number[],
): { latest: Map<string, SessionChange<unknown>>; repeated: Set<string> } {
  for (const [shard, { length }] of Map.groupBy(changes, (it) => it.shard)) {
    // The count is set, not raised, so that a repeated batch counts once.
    counts[shard] = countsBefore[shard] + length;
  }
  const latest = new Map<string, SessionChange<unknown>>();
  const repeated = new Set<string>();
  for (const change of changes) {
    const { key, shard, position } = change;
    const highWaterMark = positions[shard] ?? 0;
    if (position < highWaterMark) repeated.add(key);
    else latest.set(key, change);
    positions[shard] = Math.max(position, highWaterMark);
  }
  return { latest, repeated };
}

/** True if the database has lost writes that it had confirmed to the feed. */
function isBehind(progress: Progress, context: FollowContext): boolean {
  const { counts, isListed } = context.handled();
  if (isListed && !progress.isListed) return true;
  return counts.some((count, shard) => count > (progress.counts[shard] ?? 0));
}
