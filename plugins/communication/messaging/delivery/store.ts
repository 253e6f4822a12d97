/**
 * The delivery database: the outbox of guaranteed messages, and the progress in handling those from
 * other nodes.
 *
 * All writes of one event loop turn share one transaction (plugins/shared/storage/group_commit.ts), and
 * each writer is told whether it committed. Acknowledged messages are deleted with the next
 * transaction, or after a short delay. If a crash brings one back, its receiver discards it as a
 * duplicate.
 *
 * Message age is measured by the database's own clock. While the database is open, that clock
 * follows the monotonic clock and ignores changes to the wall clock. For the time that it was
 * closed, it advances by the wall clock, but by at most a day.
 */
import {
  asPromise,
  type Databases,
  FairShareQuota,
  type Host,
  MycnetError,
  type OpenedDatabase,
  type SqlDatabase,
  type SqlRow,
  type SqlStatement,
  type SqlValue,
  textOf,
  type Timer,
} from "../../../../core/mod.ts";
import { checkFormat, formatVersions } from "../../../shared/storage/formats.ts";
import { remedyFor } from "../../../shared/storage/sqlite_errors.ts";
import { type CommitCallback, GroupCommit } from "../../../shared/storage/group_commit.ts";
import { migrateTables } from "./legacy/migrations.ts";
import { WriteAllowance } from "../../../shared/storage/disk_reserve.ts";
import { fileName, type OutboxConfig } from "./config.ts";
import {
  contentColumns,
  type Contents,
  encryptContents,
  MessageColumns,
  selectedContents,
} from "./contents.ts";
import { keepEarlierEpoch, nextInEarlierEpoch, trimEarlierEpochs } from "./earlier_epochs.ts";

/** How long deletions wait to be batched with another transaction. */
const deleteDelayMs = 50;
/** The delay before deletions are retried after a failed commit. */
const deleteRetryMs = 1000;
/** The maximum age of the stored clock reading while messages are pending. */
const clockAgeMs = 60_000;
/**
 * The most that the clock advances while the database is closed. The wall clock may have been
 * changed.
 */
const maxClosedMs = 86_400_000;
/** The inbox table is trimmed after this many new senders. */
const trimAfter = 1000;
/** An outbox of this size may use the disk's reserve, so messages flow while they are delivered. */
const smallOutboxBytes = 256 * 1024;
/** About what a row takes beside its body. */
const rowBytes = 128;

/** A message in the outbox. */
export interface OutboxMessage extends Contents {
  /** When it was written, by {@linkcode DeliveryStore.clockMs}. */
  readonly at: number;
  /** The message's lifetime in ms, if the sender set one. */
  readonly ttl?: number;
}

interface OutboxRow extends OutboxMessage {
  readonly sequence: number;
  /** The epoch that the sequence number belongs to. */
  readonly epoch: bigint;
}

/** The progress in handling one sender's lane. */
interface LaneProgress {
  /** The sequence to handle next. */
  readonly next: number;
  /** The failed attempts at that message. */
  readonly failures: number;
}

/** The database of one node's delivery. */
export class DeliveryStore implements Disposable {
  readonly commits: GroupCommit;
  /** The number of messages in the outbox, by destination. */
  readonly rows: FairShareQuota;
  /** The bytes in the outbox, by destination. */
  readonly bytes: FairShareQuota;
  /** The error of the last transaction; undefined if it succeeded. */
  problem: MycnetError | undefined;
  /** True if a dead letter may have a `ttl`. It then needs the clock, as pending messages do. */
  hasExpiringLetters = false;
  /** Why the database is not wholly under the current state key, if it is not. */
  readonly unfinishedRewrite: string | undefined;
  readonly columns: MessageColumns;
  /** Keeps the outbox and the dead letters out of the reserve of free space. */
  readonly allowance: WriteAllowance;
  readonly #host: Host;
  readonly #freed: () => void;
  readonly #opened: OpenedDatabase;
  readonly #database: OpenedDatabase["database"];
  readonly #lent: HandlerDatabase;
  readonly #statements: Readonly<Record<StatementName, SqlStatement>>;
  readonly #next = new Map<string, number>();
  readonly #deletes = new Map<string, { node: string; lane: number; below: number }>();
  readonly #before = new Set<() => void>();
  #newSenders = 0;
  /** Deletes acknowledged messages unless another transaction does so first. */
  #deletion: Timer | undefined;
  /** The offset of the database's clock from the monotonic clock. */
  readonly #clockAheadMs: number;
  #clockNotedMs = -Infinity;
  /** The epoch of the sequence numbers that this instance assigns. */
  readonly epoch: bigint;

  /**
   * Opens or creates the database.
   * @param limits The outbox limits. Callers of `append` must enforce them.
   * @param freed Runs when the outbox has shrunk.
   * @throws `unavailable`.
   */
  constructor(databases: Databases, host: Host, limits: OutboxConfig, freed: () => void) {
    this.rows = new FairShareQuota(limits.rows);
    this.bytes = new FairShareQuota(limits.bytes);
    this.#host = host;
    this.#freed = freed;
    this.allowance = new WriteAllowance(databases);
    this.commits = new GroupCommit(host, {
      begin: () => this.#begin(),
      commit: () => this.#commit(),
    });
    this.epoch = toEpoch(host.randomBytes(8));
    this.#opened = databases.open(fileName);
    this.#database = this.#opened.database;
    this.#lent = new HandlerDatabase(this.#database);
    this.columns = new MessageColumns(databases.sealer, this.#opened.path);
    try {
      prepareTables(this.#opened, host);
      this.unfinishedRewrite = encryptContents(this.#opened, databases);
      this.#statements = prepareStatements(this.#database);
      this.#clockAheadMs = this.#readClock() - host.now();
      for (const { node, rows, bytes } of this.#statements.sizes.all()) {
        this.rows.hold(node as string, rows as number);
        this.bytes.hold(node as string, bytes as number);
      }
    } catch (error) {
      this.#opened[Symbol.dispose]();
      if (error instanceof MycnetError) throw error;
      throw new MycnetError(
        "unavailable",
        `the database ${this.#opened.path} cannot be used: ${textOf(error)}`,
        {
          cause: error,
          remedy: remedyFor(error),
        },
      );
    }
  }

  get path(): string {
    return this.#opened.path;
  }

  /** The clock by which messages age, in ms. */
  get clockMs(): number {
    return Math.floor(this.#clockAheadMs + this.#host.now());
  }

  /** Stores the clock reading if messages are pending. Call it periodically and before closing. */
  noteClock(): void {
    if (this.rows.total === 0 && !this.hasExpiringLetters) return;
    this.#clockNotedMs = -Infinity;
    try {
      this.commits.begin();
    } catch {
      // Already logged. Pending messages will seem slightly younger after the next start.
    }
  }

  /**
   * Returns the nodes and lanes that have pending messages, with their ranges of sequence numbers.
   */
  pending(): { node: string; lane: number; first: number; next: number }[] {
    return this.#statements.pending.all() as {
      node: string;
      lane: number;
      first: number;
      next: number;
    }[];
  }

  /** Counts a new message against the free space, or returns the error if it does not fit. */
  takeSpace(bodyBytes: number): MycnetError | undefined {
    const bytes = bodyBytes + rowBytes;
    const outboxBytes = this.bytes.total + this.rows.total * rowBytes;
    if (outboxBytes + bytes <= smallOutboxBytes) return undefined;
    return this.allowance.take(bytes, "a further guaranteed message");
  }

  /** Returns the next sequence number for a node and lane. */
  next(node: string, lane: number): number {
    const key = keyOf(node, lane);
    let next = this.#next.get(key);
    if (next === undefined) {
      const kept = this.#statements.next.get(node, lane) as { next: number } | undefined;
      next = kept?.next ?? Number(this.#statements.floor.get()!.value);
      this.#next.set(key, next);
    }
    return next;
  }

  /**
   * Adds a message to the outbox. `committed` runs when the write is durable or has failed. @throws
   * `unavailable`.
   */
  append(
    node: string,
    lane: number,
    message: OutboxMessage,
    committed: CommitCallback,
  ): number {
    this.commits.begin();
    const sequence = this.next(node, lane);
    const { body, at, ttl = null } = message;
    const counts = [node, lane, sequence, fromEpoch(this.epoch), at, ttl];
    try {
      this.#statements.append.run(...counts, ...this.columns.of(node, message));
      this.#statements.setNext.run(node, lane, sequence + 1);
    } catch (cause) {
      // A failed write rolls back all writes of this turn, as SQLite does when the disk is full.
      const error = this.#failed(cause);
      this.#rollback();
      this.commits.end(error);
      throw error;
    }
    this.#next.set(keyOf(node, lane), sequence + 1);
    this.rows.hold(node);
    this.bytes.hold(node, body.length);
    this.commits.tell((error) => {
      committed(error);
      if (error === undefined) return;
      this.#gone(node, 1, body.length);
      this.#freed();
    });
    return sequence;
  }

  /**
   * Returns up to `limit` messages of a lane, starting at `from`. On a read error, logs it and
   * returns none.
   */
  load(node: string, lane: number, from: number, limit: number): OutboxRow[] {
    try {
      return this.#statements.load.all(node, lane, from, limit).map((row) => ({
        ...this.columns.read(node, row),
        sequence: row.sequence as number,
        epoch: toEpoch(row.epoch as Uint8Array),
        at: row.at as number,
        ttl: row.ttl as number | null ?? undefined,
      }));
    } catch (error) {
      this.#host.log.error("Failed to read guaranteed messages", {
        path: this.path,
        error: textOf(error),
      });
      return [];
    }
  }

  /** Returns the size of a lane's messages from `from` up to, but not including, `to`. */
  size(node: string, lane: number, from: number, to: number): { messages: number; bytes: number } {
    return this.#statements.size.get(node, lane, from, to) as { messages: number; bytes: number };
  }

  /** Schedules the deletion of the acknowledged messages below `below`. */
  done(node: string, lane: number, below: number, messages: number, bytes: number): void {
    this.#gone(node, messages, bytes);
    this.#deletes.set(keyOf(node, lane), { node, lane, below });
    this.#deleteAfter(deleteDelayMs);
    this.#freed();
  }

  /** True while acknowledged messages of a lane are still on disk. */
  isDeleting(node: string, lane: number): boolean {
    return this.#deletes.has(keyOf(node, lane));
  }

  /**
   * Returns the first sequence number below `end` for which neither `ttl` nor `maxAge` has passed,
   * or else `end`.
   */
  fresh(node: string, lane: number, end: number, maxAge: number): number {
    const row = this.#statements.fresh.get(node, lane, end, maxAge, maxAge, this.clockMs);
    return row?.sequence as number | null ?? end;
  }

  /**
   * Deletes a lane's messages from its first one, `from`, up to `below`, and commits at once.
   * Returns false if the write fails.
   */
  drop(node: string, lane: number, from: number, below: number): boolean {
    const { messages, bytes } = this.size(node, lane, from, below);
    let dropped = false;
    try {
      this.transaction(() => this.#statements.delete.run(node, lane, below));
      this.commits.tell((error) => void (dropped = error === undefined));
    } catch {
      return false; // Already logged.
    }
    this.flush();
    if (!dropped) return false;
    this.#gone(node, messages, bytes);
    this.#freed();
    return true;
  }

  /**
   * Returns the sequence number after a lane's last pending message of an epoch; 0 if there is
   * none.
   */
  epochEnd(node: string, lane: number, epoch: bigint): number {
    return this.#statements.epochEnd.get(node, lane, fromEpoch(epoch))!.next as number | null ?? 0;
  }

  /** Returns the progress of a sender's lane, if it is known for this epoch. */
  handled(node: string, lane: number, epoch: bigint): LaneProgress | undefined {
    const latest = this.#latestProgress(node, lane);
    if (latest === undefined && ++this.#newSenders % trimAfter === 0) trimInbox(this.#database);
    if (latest === undefined || latest.epoch === epoch) return latest;
    const next = nextInEarlierEpoch(this.#database, node, lane, epoch);
    return next === undefined ? undefined : { next, failures: 0 };
  }

  /** Stores the progress of a sender's lane. Must be called from a `beforeCommit` callback. */
  setHandled(node: string, lane: number, epoch: bigint, { next, failures }: LaneProgress): void {
    const now = Math.floor(this.#host.wallTime());
    const latest = this.#latestProgress(node, lane);
    if (latest !== undefined && latest.epoch !== epoch) {
      keepEarlierEpoch(this.#database, node, lane, latest);
    }
    this.#statements.setHandled.run(node, lane, fromEpoch(epoch), next, now, failures);
  }

  /**
   * Schedules a commit. `before` runs at the end of the transaction, once even if it is passed
   * several times.
   */
  beforeCommit(before: () => void, committed: CommitCallback): void {
    this.commits.tell(committed);
    this.#before.add(before);
  }

  /** Runs a query and returns its rows. */
  read(sql: string, ...values: SqlValue[]): SqlRow[] {
    return this.#database.prepare(sql).all(...values);
  }

  /**
   * Runs `work` in a savepoint of the current transaction. If it throws, its writes are rolled
   * back, and the messages that it sent fail.
   */
  transaction<T>(work: (database: SqlDatabase) => T): T {
    this.commits.begin();
    const { waiting } = this.commits;
    this.#database.exec("SAVEPOINT handler");
    try {
      const result = this.#lent.lend(work);
      const later = asPromise(result);
      if (later !== undefined) {
        later.catch(() => {});
        throw new MycnetError(
          "invalid_argument",
          "the transaction callback returned a promise; it must be synchronous",
        );
      }
      this.#database.exec("RELEASE handler");
      return result;
    } catch (error) {
      // If `work` ended the transaction itself, the savepoint is gone.
      if (this.#database.isTransaction) {
        this.#database.exec("ROLLBACK TO handler; RELEASE handler");
        this.#next.clear();
        const why = "the enclosing transaction failed";
        this.commits.undo(waiting, new MycnetError("aborted", why, { cause: error }));
      } else {
        this.#rollback();
        this.commits.end(new MycnetError("internal", "a handler ended its enclosing transaction"));
      }
      throw error;
    }
  }

  /** Commits the open transaction and the pending deletions at once. */
  flush(): void {
    try {
      if (this.#deletes.size > 0) this.commits.begin();
    } catch {
      // Already logged. The next transaction does the deletions.
    }
    this.commits.flush();
  }

  /** Commits the open transaction and closes the file. */
  [Symbol.dispose](): void {
    this.noteClock();
    this.flush();
    this.#deletion?.[Symbol.dispose]();
    this.commits[Symbol.dispose]();
    this.#opened[Symbol.dispose]();
  }

  #latestProgress(node: string, lane: number): LaneProgress & { epoch: bigint } | undefined {
    const row = this.#statements.handled.get(node, lane) as
      | LaneProgress & { epoch: Uint8Array }
      | undefined;
    return row && { ...row, epoch: toEpoch(row.epoch) };
  }

  /** Returns the database's clock at the time of opening. */
  #readClock(): number {
    const wall = this.#host.wallTime();
    const noted = this.#statements.clock.get() as { clock: number; wall: number } | undefined;
    if (noted === undefined) return wall;
    return noted.clock + Math.min(Math.max(0, wall - noted.wall), maxClosedMs);
  }

  #gone(node: string, messages: number, bytes: number): void {
    this.rows.give(node, messages);
    this.bytes.give(node, bytes);
  }

  #begin(): void {
    try {
      this.#database.exec("BEGIN IMMEDIATE");
    } catch (cause) {
      throw this.#failed(cause);
    }
    this.#deletion?.[Symbol.dispose]();
    this.#deletion = undefined;
  }

  /** Runs the `beforeCommit` callbacks and the pending deletions, then commits. */
  #commit(): void {
    const nowMs = this.#host.now();
    try {
      for (const before of this.#before) before();
      for (const { node, lane, below } of this.#deletes.values()) {
        this.#statements.delete.run(node, lane, below);
      }
      const noteClock = nowMs - this.#clockNotedMs >= clockAgeMs;
      if (noteClock) {
        this.#statements.noteClock.run(this.clockMs, Math.floor(this.#host.wallTime()));
      }
      this.#database.exec("COMMIT");
      if (noteClock) this.#clockNotedMs = nowMs;
      this.problem = undefined;
      this.#deletes.clear();
      this.#before.clear();
    } catch (cause) {
      const error = this.#failed(cause);
      this.#rollback();
      if (this.#deletes.size > 0) this.#deleteAfter(deleteRetryMs);
      throw error;
    }
  }

  #rollback(): void {
    this.#before.clear();
    this.#next.clear();
    if (this.#database.isTransaction) this.#database.exec("ROLLBACK");
  }

  #deleteAfter(ms: number): void {
    this.#deletion ??= this.#host.after(ms, () => {
      this.#deletion = undefined;
      if (this.#deletes.size > 0) this.flush();
    });
  }

  #failed(cause: unknown): MycnetError {
    const why = textOf(cause);
    this.#host.log.error("Failed to write guaranteed messages", {
      path: this.path,
      error: why,
    });
    return this.problem = new MycnetError(
      "unavailable",
      `${this.path} could not be written: ${why}`,
      { cause, remedy: "Check whether the disk is full, read-only or faulty." },
    );
  }
}

function keyOf(node: string, lane: number): string {
  return `${lane} ${node}`;
}

function toEpoch(bytes: Uint8Array): bigint {
  return new DataView(bytes.buffer, bytes.byteOffset, 8).getBigUint64(0);
}

function fromEpoch(epoch: bigint): Uint8Array {
  const bytes = new Uint8Array(8);
  new DataView(bytes.buffer).setBigUint64(0, epoch);
  return bytes;
}

// The tables of the delivery database:
//
// - meta: the floor, which is the first sequence number of lanes that are not in `outgoing`; the
//   database's clock and the wall-clock time at which it was stored, in ms; the id of the
//   encryption key (contents.ts); when each dead letter with a `ttl` expires (dead_letters.ts);
//   which messages were broadcast to a client (client_broadcasts.ts); which nodes exist or
//   have left (server_records.ts); the progress in senders' earlier epochs (earlier_epochs.ts).
// - outgoing: the next sequence number for each node and lane.
// - outbox: unacknowledged messages, each with its epoch: 64 random bits that are drawn each time
//   the database is opened.
// - inbox: for each sender and lane, the epoch, the next sequence number to handle, and the failed
//   attempts at that message.
// - dead: dead letters (dead_letters.ts).
//
// Handlers write to tables of their own in the same database.

/** The maximum number of lanes whose next sequence number is kept while they have no messages. */
const maxIdleLanes = 20_000;
/** The maximum number of rows in `inbox`. The least recently active lane is removed first. */
const maxInbox = 100_000;

/** The tables have the same text as migrated ones. */
const schema = `
  CREATE TABLE meta (key TEXT PRIMARY KEY, value ANY) STRICT, WITHOUT ROWID;
  INSERT INTO meta VALUES ('floor', 1);
  CREATE TABLE outgoing (
    node TEXT, lane INTEGER, next INTEGER NOT NULL, PRIMARY KEY (node, lane)
  ) STRICT, WITHOUT ROWID;
  CREATE TABLE outbox (
    node TEXT, lane INTEGER, sequence INTEGER, type INTEGER NOT NULL, route TEXT, metadata BLOB,
    body BLOB NOT NULL, at INTEGER NOT NULL DEFAULT 0, ttl INTEGER, affinity TEXT, fencing INTEGER,
    epoch BLOB NOT NULL DEFAULT x'', seal BLOB, PRIMARY KEY (node, lane, sequence)
  ) STRICT;
  CREATE TABLE inbox (
    node TEXT, lane INTEGER, epoch BLOB NOT NULL, next INTEGER NOT NULL, at INTEGER NOT NULL,
    failures INTEGER NOT NULL DEFAULT 0, PRIMARY KEY (node, lane)
  ) STRICT, WITHOUT ROWID;
  CREATE TABLE dead (
    id INTEGER PRIMARY KEY AUTOINCREMENT, node TEXT NOT NULL, incoming INTEGER NOT NULL,
    lane INTEGER NOT NULL, type INTEGER NOT NULL, route TEXT, metadata BLOB, body BLOB NOT NULL,
    sender TEXT, reason TEXT NOT NULL, error TEXT NOT NULL, attempts INTEGER NOT NULL,
    at INTEGER NOT NULL , affinity TEXT, fencing INTEGER, seal BLOB) STRICT;
`;

/** Creates or migrates the tables in one transaction. @throws `format_too_new`. */
function prepareTables({ database, path }: OpenedDatabase, host: Host): void {
  const version = Number(database.prepare("PRAGMA user_version").get()!.user_version);
  checkFormat(fileName, path, version);
  if (version < formatVersions[fileName]) {
    database.exec("BEGIN IMMEDIATE");
    if (version === 0) database.exec(schema);
    else migrateTables(database, version, host.wallTime());
    database.exec(`PRAGMA user_version = ${formatVersions[fileName]}; COMMIT`);
  }
  trim(database);
}

/** Removes idle lanes. Raising the floor ensures that a lane never reuses a sequence number. */
function trim(database: SqlDatabase): void {
  const { lanes } = database.prepare("SELECT count(*) AS lanes FROM outgoing").get() as {
    lanes: number;
  };
  if (lanes > maxIdleLanes) {
    database.exec(`BEGIN IMMEDIATE;
      UPDATE meta SET value = (SELECT max(next) FROM outgoing) WHERE key = 'floor';
      DELETE FROM outgoing WHERE NOT EXISTS
        (SELECT 1 FROM outbox WHERE outbox.node = outgoing.node AND outbox.lane = outgoing.lane);
      COMMIT`);
  }
  trimInbox(database);
}

/** Removes the least recently active senders beyond `maxInbox`. */
function trimInbox(database: SqlDatabase): void {
  database.exec(`DELETE FROM inbox WHERE (node, lane) IN
    (SELECT node, lane FROM inbox ORDER BY at DESC LIMIT -1 OFFSET ${maxInbox})`);
  trimEarlierEpochs(database);
}

type StatementName =
  | "clock"
  | "noteClock"
  | "floor"
  | "sizes"
  | "size"
  | "pending"
  | "next"
  | "setNext"
  | "append"
  | "load"
  | "delete"
  | "epochEnd"
  | "handled"
  | "setHandled"
  | "fresh";

function prepareStatements(database: SqlDatabase): Record<StatementName, SqlStatement> {
  const sql: Record<StatementName, string> = {
    clock: `SELECT clock.value AS clock, wall.value AS wall FROM meta AS clock, meta AS wall
      WHERE clock.key = 'clock' AND wall.key = 'wall'`,
    noteClock: `INSERT INTO meta VALUES ('clock', ?), ('wall', ?)
      ON CONFLICT DO UPDATE SET value = excluded.value`,
    floor: "SELECT value FROM meta WHERE key = 'floor'",
    sizes: "SELECT node, count(*) AS rows, sum(length(body)) AS bytes FROM outbox GROUP BY node",
    size: `SELECT count(*) AS messages, coalesce(sum(length(body)), 0) AS bytes FROM outbox
      WHERE node = ? AND lane = ? AND sequence >= ? AND sequence < ?`,
    pending: `SELECT node, lane, min(sequence) AS first, max(sequence) + 1 AS next
      FROM outbox GROUP BY node, lane`,
    next: "SELECT next FROM outgoing WHERE node = ? AND lane = ?",
    setNext: "INSERT INTO outgoing VALUES (?, ?, ?) ON CONFLICT DO UPDATE SET next = excluded.next",
    append: `INSERT INTO outbox
      (node, lane, sequence, epoch, at, ttl, ${contentColumns})
      VALUES (?, ?, ?, ?, ?, ?, ?, ?, ?, ?, ?, ?, ?)`,
    load: `SELECT sequence, epoch, at, ttl, ${selectedContents} FROM outbox
      WHERE node = ? AND lane = ? AND sequence >= ? ORDER BY sequence LIMIT ?`,
    delete: "DELETE FROM outbox WHERE node = ? AND lane = ? AND sequence < ?",
    epochEnd: `SELECT max(sequence) + 1 AS next FROM outbox
      WHERE node = ? AND lane = ? AND epoch = ?`,
    handled: "SELECT epoch, next, failures FROM inbox WHERE node = ? AND lane = ?",
    setHandled: `INSERT INTO inbox VALUES (?, ?, ?, ?, ?, ?) ON CONFLICT DO UPDATE SET
      epoch = excluded.epoch, next = excluded.next, at = excluded.at, failures = excluded.failures`,
    fresh: `SELECT min(sequence) AS sequence FROM outbox WHERE node = ? AND lane = ?
      AND sequence < ? AND min(coalesce(ttl, ?), ?) + at > ?`,
  };
  const entries = Object.entries(sql).map(([name, text]) => [name, database.prepare(text)]);
  return Object.fromEntries(entries);
}

/**
 * The database as handlers of guaranteed messages see it: usable only inside a transaction
 * callback.
 *
 * A handler that kept a reference, or continued after it returned, would write outside its
 * transaction or into that of another message. So the database and its statements throw between
 * transactions. Statements may be kept for the next transaction.
 */
class HandlerDatabase implements SqlDatabase {
  readonly #database: SqlDatabase;
  #usable = false;

  constructor(database: SqlDatabase) {
    this.#database = database;
  }

  /** Runs `work`, which may use the database until it returns. */
  lend<T>(work: (database: SqlDatabase) => T): T {
    const before = this.#usable;
    this.#usable = true;
    try {
      return work(this);
    } finally {
      this.#usable = before;
    }
  }

  exec(sql: string): void {
    this.#check();
    this.#database.exec(sql);
  }

  prepare(sql: string): SqlStatement {
    this.#check();
    const statement = this.#database.prepare(sql);
    const checked = <A extends unknown[], R>(use: (...values: A) => R) => (...values: A): R => {
      this.#check();
      return use(...values);
    };
    return {
      run: checked((...values) => statement.run(...values)),
      get: checked((...values) => statement.get(...values)),
      all: checked((...values) => statement.all(...values)),
    };
  }

  #check(): void {
    if (this.#usable) return;
    throw new MycnetError(
      "closed",
      "the transaction has ended: its database can be used only inside the callback",
      {
        remedy: "Do all of the transaction's work before the callback returns, without `await`.",
      },
    );
  }
}
