/**
 * The dead-letter queue: guaranteed messages that were given up, stored on disk with the reason.
 *
 * - A dead letter stays until an operator retries or deletes it, and degrades the node's health.
 * - It is written in the transaction that removes the message from its channel, so the message is
 *   always in exactly one of the two.
 * - If the peer's share of the disk quota is full, the message stays in its channel and blocks it.
 *
 * Messages that had no handler are retried automatically, because during a rolling upgrade the
 * sender may have a message name before this node does. They are handled as soon as a handler is
 * registered. Until then, later messages with the same sender and name queue behind them to keep
 * their order. Messages with other names are not blocked: a name is reported as full, and then held
 * back by its sender (full_names.ts), while the share still has room for those that are under way.
 *
 * While the letters drain, later messages stay in their channel. If they joined the letters, they
 * would be acknowledged at once, and nothing would slow a sender that is faster than the handler.
 *
 * A message whose name has no room in the handlers' quota is stored as `unhandled` too, and is
 * retried until there is room. So is one with a field that its handler's schema lacks, which waits
 * for another handler.
 *
 * A letter is never handled after its `ttl`. Its expiry is a row of the table `meta`.
 */
import { shorten } from "@mycnet/protocols/text";
import { lanes } from "@mycnet/protocols/delivery";
import { messageTypeName } from "@mycnet/protocols/frame";
import type { NodeDescription } from "@mycnet/protocols/identity";
import {
  type ArrivedMessage,
  backoffMs,
  type DeadLetter,
  type DeadReason,
  FairShareQuota,
  type Host,
  type MessageVerdict,
  MycnetError,
  type RetriedLetter,
  type SqlDatabase,
  type SqlRow,
  textOf,
} from "../../../../core/mod.ts";
import { LostFieldError, NameFullError } from "../../../shared/calls/guaranteed.ts";
import { lossLimits, setAsideReason, type Suspects } from "../../../shared/calls/suspects.ts";
import type { Counters, DeliveryConfig } from "./config.ts";
import { contentColumns, type Contents, selectedContents } from "./contents.ts";
import { firstRetryMs, hasKilledOthers, isInvalid, isOutage } from "./retry_rules.ts";
import { StartRecord } from "./start_records.ts";
import type { DeliveryStore } from "./store.ts";
import { readText, selectText } from "./text_columns.ts";

/** The approximate disk overhead of a letter, in addition to its body. */
const overheadBytes = 1024;
/** The maximum length of a stored error text, in characters. */
const maxError = 1000;
/** The delay before a letter is retried when the node is too busy to handle it. */
const busyMs = 1000;
/** The key of a letter's expiry in the table `meta` is this, followed by the letter's id. */
const expiryPrefix = "expires ";
/** Selects those rows of `meta`. */
const isExpiry = `key GLOB '${expiryPrefix}*'`;
/** The letter's id in such a row. */
const expiryId = `CAST(substr(key, ${expiryPrefix.length + 1}) AS INTEGER)`;
/** The most letters that one check for expired ones deletes. */
const maxExpiredAtOnce = 10_000;

const expiredText = "the message's ttl has passed, so it can only be deleted";

/** A message to dead-letter. */
interface DeadMessage extends Contents {
  /** The other node. */
  readonly node: string;
  /** The index of the priority lane. */
  readonly lane: number;
  /** The sender; undefined for a message that this node sent. */
  readonly from: NodeDescription | undefined;
  readonly reason: DeadReason;
  readonly error: unknown;
  readonly attempts: number;
  /** When its `ttl` ends, by the store's clock. Undefined if it has none. */
  readonly expiresAt: number | undefined;
}

/** What the letters of one sender and name are doing. */
export type QueuePhase = "awaitingHandler" | "awaitingRoom" | "draining";

/** The letters of one sender and name that wait for a handler. */
interface LetterQueue {
  phase: QueuePhase;
  /** What they take of the sender's share. */
  bytes: number;
  /** True if the sender may have been told that the name is full. */
  wasFull: boolean;
}

/** A stored dead letter. */
interface Letter extends DeadMessage {
  readonly id: number;
}

interface DeadLettersSetup {
  readonly host: Host;
  readonly store: DeliveryStore;
  readonly suspects: Suspects;
  /** Read at each use. */
  readonly config: Pick<DeliveryConfig, "deadLetterBytes" | "attempts" | "maxBackoff">;
  readonly counters: Counters;
  /** Tells a sender that a name which was full has room again. */
  reportRoom(sender: string): void;
  /** Resumes the channels that wait for letters to drain. */
  resumeChannels(): void;
  /** Aborts when delivery stops. */
  readonly signal: AbortSignal;
  /** Passes a message to its handler. */
  receive(message: ArrivedMessage): MessageVerdict;
  /** Puts an outgoing letter back into the outbox, in the current transaction. */
  resend(letter: Letter): void;
}

/** Stores undeliverable guaranteed messages on disk until they are retried or deleted. */
export class DeadLetters {
  count = 0;
  readonly #setup: DeadLettersSetup;
  readonly #shares: FairShareQuota;
  /** By sender and message name. */
  readonly #queues = new Map<string, LetterQueue>();
  /** The ids of the letters that are being handled. */
  readonly #handling = new Set<number>();

  /** Loads the counts and queues from the database. */
  constructor(setup: DeadLettersSetup) {
    this.#setup = setup;
    this.#shares = new FairShareQuota(() => setup.config.deadLetterBytes);
    const rows = this.#read(
      `SELECT node, incoming, type, ${selectText("route")}, reason, count(*) AS count,
         sum(length(body)) AS bytes
       FROM dead GROUP BY node, incoming, type, route, reason`,
    );
    for (const row of rows) {
      const count = row.count as number;
      this.count += count;
      const bytes = row.bytes as number + count * overheadBytes;
      this.#shares.hold(holderOf(row.node as string, row.incoming === 1), bytes);
      if (row.reason === "unhandled") {
        this.#enqueue(queueOf(row.node as string, row.type as number, readText(row.route)), bytes);
      }
    }
    setup.store.hasExpiringLetters = this.#hasExpiries();
  }

  /** True if a name without a handler holds more of its sender's share than is still free. */
  isFull(node: string, type: number, route: string | undefined): boolean {
    const queue = this.#queues.get(queueOf(node, type, route ?? null));
    if (queue === undefined || queue.phase === "draining") return false;
    if (this.#shares.fits(holderOf(node, true), queue.bytes)) return false;
    queue.wasFull = true;
    return true;
  }

  /** Deletes the expired letters that wait for a handler. The others stay for the operator. */
  expire(): void {
    const { store, host } = this.#setup;
    if (!store.hasExpiringLetters) return;
    try {
      const rows = this.#read(
        `SELECT key, id FROM meta LEFT JOIN dead ON id = ${expiryId}
         WHERE ${isExpiry} AND value <= ? AND (id IS NULL OR reason = 'unhandled') LIMIT ?`,
        store.clockMs,
        maxExpiredAtOnce,
      );
      for (const { key, id } of rows) {
        // An old database may hold an expiry whose letter is gone.
        if (id === null) store.transaction((database) => deleteExpiry(database, key as string));
        else if (!this.#handling.has(id as number)) this.#removeExpired(this.#get(id as number)!);
      }
      store.hasExpiringLetters = this.#hasExpiries();
    } catch (error) {
      host.log.error("Failed to delete expired dead letters", { error: textOf(error) });
    }
  }

  /** Returns the phase of the queued letters with this sender and name, if there are any. */
  phaseOf(node: string, type: number, route: string | undefined): QueuePhase | undefined {
    if (this.#queues.size === 0) return undefined;
    return this.#queues.get(queueOf(node, type, route ?? null))?.phase;
  }

  /**
   * Stores a dead letter in the current transaction. Returns false if the quota or the disk has
   * no room, or the write fails.
   */
  add(message: DeadMessage): boolean {
    const { store, host } = this.#setup;
    const { node, lane, type, fields, body, from, reason } = message;
    const holder = holderOf(node, from !== undefined);
    const cost = body.length + overheadBytes;
    // An outgoing letter takes the place that it had in the outbox.
    if (from !== undefined && store.allowance.take(cost, "a dead letter") !== undefined) {
      return false;
    }
    if (!this.#shares.take(holder, cost)) return false;
    this.count++;
    const error = shorten(textOf(message.error), maxError);
    const undo = () => {
      this.count--;
      this.#shares.give(holder, cost);
    };
    try {
      store.transaction((database) => {
        const { lastInsertRowid: id } = database.prepare(
          `INSERT INTO dead (node, incoming, lane, ${contentColumns}, sender, reason, error,
             attempts, at) VALUES (?, ?, ?, ?, ?, ?, ?, ?, ?, ?, ?, ?, ?, ?, ?)`,
        ).run(
          ...[node, from === undefined ? 0 : 1, lane, ...store.columns.of(node, message)],
          ...[from === undefined ? null : JSON.stringify(from), reason, error, message.attempts],
          Math.floor(host.wallTime()),
        );
        if (message.expiresAt === undefined) return;
        database.prepare("INSERT OR REPLACE INTO meta VALUES (?, ?)")
          .run(`${expiryPrefix}${id}`, message.expiresAt);
        store.hasExpiringLetters = true;
      });
    } catch {
      undo();
      return false;
    }
    store.commits.tell((failure) => failure !== undefined && undo());
    if (reason === "unhandled") {
      const isFirst = this.phaseOf(node, type, fields.route) === undefined;
      this.#enqueue(queueOf(node, type, fields.route ?? null), cost);
      store.commits.tell((failure) => failure !== undefined && this.#dequeue(message));
      if (!isFirst) return true;
    }
    host.log.warn("Dead-lettered a guaranteed message; see `mycnet outbox`", {
      name: messageTypeName(type, fields.route),
      [from === undefined ? "to" : "from"]: node,
      reason,
      error,
      attempts: message.attempts,
    });
    return true;
  }

  /** Returns up to `limit` letters, oldest first. */
  list(limit: number): DeadLetter[] {
    return this.#read(
      `SELECT id, node, incoming, lane, type, reason, attempts, at,
         ${selectText("route")}, ${selectText("error")},
         length(body) AS bytes FROM dead ORDER BY id LIMIT ?`,
      limit,
    ).map((row) => ({
      id: row.id as number,
      node: row.node as string,
      direction: row.incoming === 1 ? "from" : "to",
      name: messageTypeName(row.type as number, readText(row.route) ?? undefined),
      priority: lanes[row.lane as number],
      bytes: row.bytes as number,
      reason: row.reason as DeadReason,
      error: readText(row.error) ?? "",
      attempts: row.attempts as number,
      since: row.at as number,
    }));
  }

  ids(): number[] {
    return this.#read("SELECT id FROM dead ORDER BY id").map(({ id }) => id as number);
  }

  /** Deletes a letter. Returns false if it does not exist. */
  async delete(id: number): Promise<boolean> {
    const letter = this.#get(id);
    if (letter === undefined) return false;
    this.#setup.store.transaction((database) => this.#remove(database, letter));
    await this.#setup.store.commits.written();
    return true;
  }

  /** Retries a letter: handles an incoming one, or resends an outgoing one. */
  async retry(id: number): Promise<RetriedLetter> {
    const letter = this.#get(id);
    if (letter === undefined) return { id, ok: false, error: "dead letter not found" };
    if (this.#hasExpired(letter)) return { id, ok: false, error: expiredText };
    try {
      if (letter.from === undefined) {
        this.#setup.store.transaction((database) => this.#remove(database, letter));
        this.#setup.resend(letter);
        await this.#setup.store.commits.written();
        return { id, ok: true };
      }
      const taken = await this.#handle(letter, letter.from);
      if (taken === "taken") return { id, ok: true };
      const error = taken === "busy"
        ? "the message is already being handled, or the node is overloaded"
        : "no handler is registered for the message";
      return { id, ok: false, error };
    } catch (error) {
      const hasRun = letter.from !== undefined && !NameFullError.is(error) &&
        !LostFieldError.is(error);
      if (hasRun) this.#failedAgain(letter, error, !isOutage(error));
      return { id, ok: false, error: textOf(error) };
    }
  }

  /** Retries the letters that had no handler. Called when a handler is registered. */
  retryUnhandled(): void {
    for (const [key, queue] of this.#queues) {
      this.#startQueue(key, queue, "draining");
    }
  }

  /** Retries the letters of a name whose quota is full, once the current transaction commits. */
  retryWhenRoom(node: string, type: number, route: string | undefined): void {
    const key = queueOf(node, type, route ?? null);
    this.#setup.store.commits.tell(() => {
      const queue = this.#queues.get(key);
      // The commit may be the last one before the database closes.
      if (queue !== undefined) queueMicrotask(() => this.#startQueue(key, queue, "awaitingRoom"));
    });
  }

  /** Starts to handle the letters of a queue, unless that is under way. */
  #startQueue(key: string, queue: LetterQueue, phase: QueuePhase): void {
    if (queue.phase !== "awaitingHandler" || this.#setup.signal.aborted) return;
    queue.phase = phase;
    this.#handleQueue(key, queue).catch((error) => {
      this.#setup.host.log.error("Failed to process dead letters", { error: textOf(error) });
    }).finally(() => {
      queue.phase = "awaitingHandler";
      this.#setup.resumeChannels();
    });
  }

  /** Handles the letters of one queue in order, for as long as their name has a handler. */
  async #handleQueue(key: string, queue: LetterQueue): Promise<void> {
    const { host, signal, config } = this.#setup;
    const [node, type, route] = JSON.parse(key);
    const starts = new StartRecord(this.#setup, `letters ${key}`);
    let tries = 0;
    while (!signal.aborted) {
      const [first] = this.#read(
        `SELECT id FROM dead WHERE reason = 'unhandled' AND node = ? AND type = ? AND route IS ?
         ORDER BY id LIMIT 1`,
        ...[node, type, route],
      );
      if (first === undefined) {
        starts.clear();
        this.#queues.delete(key);
        return;
      }
      const letter = this.#get(first.id as number)!;
      const losses = starts.lossesOf(letter.id);
      if (losses >= lossLimits.setAside) {
        this.#setAside(letter, losses);
        starts.clear();
        continue;
      }
      let waitMs = 0;
      try {
        const taken = await this.#handleRecorded(letter, starts);
        if (taken === "unhandled") return;
        queue.phase = "draining";
        if (taken === "busy") waitMs = busyMs;
        else tries = 0;
      } catch (error) {
        if (signal.aborted || LostFieldError.is(error)) return;
        if (NameFullError.is(error)) {
          await this.#awaitRoom(queue);
          continue;
        }
        // A stored letter may have spent whole rounds of attempts already.
        const isLastAttempt = (letter.attempts + 1) % config.attempts === 0;
        const givenUp = isLastAttempt && !isOutage(error) || isInvalid(error, letter.fields) ||
          hasKilledOthers(error);
        if (givenUp || !isOutage(error)) this.#failedAgain(letter, error, givenUp);
        if (givenUp) tries = 0;
        else {
          const backoff = { initial: firstRetryMs, cap: config.maxBackoff, least: 1 };
          waitMs = backoffMs(backoff, tries++, 0);
        }
      }
      // The sleep rejects when delivery stops, and the loop then ends.
      if (waitMs > 0) await host.sleep(waitMs, signal).catch(() => {});
    }
  }

  /** Waits before the next try for room. Meanwhile, later messages join the letters. */
  async #awaitRoom(queue: LetterQueue): Promise<void> {
    const { host, signal, resumeChannels } = this.#setup;
    const wasDraining = queue.phase === "draining";
    queue.phase = "awaitingRoom";
    if (wasDraining) resumeChannels();
    // The sleep rejects when delivery stops.
    await host.sleep(busyMs, signal).catch(() => {});
  }

  /** Handles a letter that is retried by itself, and so could kill one process after another. */
  async #handleRecorded(letter: Letter, starts: StartRecord): Promise<MessageVerdict> {
    try {
      await starts.begin(letter.id, 0, this.#setup.signal);
      // An operator may have retried or deleted it meanwhile.
      if (this.#get(letter.id) === undefined) return "taken";
      if (this.#hasExpired(letter)) {
        this.#removeExpired(letter);
        await this.#setup.store.commits.written();
        return "taken";
      }
      const label = () => `the dead letter ${letter.id}`;
      return await starts.run(label, () => this.#handle(letter, letter.from!));
    } finally {
      starts.end(letter.id);
    }
  }

  /** Leaves a letter that keeps killing its process to an operator. */
  #setAside(letter: Letter, losses: number): void {
    const error = setAsideReason(losses);
    this.#failedAgain(letter, error, true);
    this.#setup.host.log.warn("A dead letter is no longer retried; see `mycnet outbox`", {
      name: messageTypeName(letter.type, letter.fields.route),
      from: letter.node,
      error,
    });
  }

  /**
   * Passes a letter to its handler. The letter is deleted in the handler's transaction, or after
   * the handler if it used none.
   */
  async #handle(letter: Letter, from: NodeDescription): Promise<MessageVerdict> {
    if (this.#handling.has(letter.id)) return "busy";
    this.#handling.add(letter.id);
    try {
      return await this.#handleOnce(letter, from);
    } finally {
      this.#handling.delete(letter.id);
    }
  }

  async #handleOnce(letter: Letter, from: NodeDescription): Promise<MessageVerdict> {
    const { store, receive } = this.#setup;
    let over = false;
    let noted = false;
    const transaction = <T>(work: (database: SqlDatabase) => T): T => {
      if (over) throw new MycnetError("closed", "the message has already been handled");
      if (noted) {
        throw new MycnetError("invalid_argument", "a message can have only one transaction");
      }
      const result = store.transaction((database) => {
        const result = work(database);
        if (!(result instanceof Promise)) this.#remove(database, letter);
        return result;
      });
      noted = true;
      return result;
    };
    const { type, body, lane } = letter;
    const fields = { ...letter.fields, priority: lanes[lane], redelivered: true };
    const common = { level: "guaranteed", redelivered: true, transaction } as const;
    try {
      const taken = receive({ ...common, from, type, fields, body });
      if (taken === "unhandled" || taken === "busy") return taken;
      if (taken === "refused") throw new MycnetError("permission_denied", "denied by policy");
      await taken;
    } catch (error) {
      if (!noted) throw error;
    } finally {
      over = true;
    }
    if (!noted) store.transaction((database) => this.#remove(database, letter));
    await this.#setup.store.commits.written();
    return "taken";
  }

  /** Records a failed retry. @param givenUp True to stop retrying the letter automatically. */
  #failedAgain(letter: Letter, error: unknown, givenUp: boolean): void {
    const { id, attempts } = letter;
    const text = shorten(textOf(error), maxError);
    this.#setup.store.transaction((database) =>
      database.prepare(
        `UPDATE dead SET attempts = ?, error = ?,
           reason = CASE WHEN ? AND reason = 'unhandled' THEN 'failed' ELSE reason END WHERE id = ?`,
      ).run(attempts + 1, text, givenUp ? 1 : 0, id)
    );
    if (givenUp) this.#setup.store.commits.tell((failure) => failure ?? this.#dequeue(letter));
  }

  #enqueue(key: string, bytes: number): void {
    const queue = this.#queues.get(key);
    if (queue !== undefined) queue.bytes += bytes;
    else this.#queues.set(key, { phase: "awaitingHandler", bytes, wasFull: false });
  }

  /** Records that a letter no longer waits for a handler. */
  #dequeue({ node, type, fields, body, reason }: DeadMessage): void {
    const queue = this.#queues.get(queueOf(node, type, fields.route ?? null));
    if (queue === undefined || reason !== "unhandled") return;
    queue.bytes = Math.max(0, queue.bytes - body.length - overheadBytes);
    if (!queue.wasFull || queue.bytes > 0 && this.isFull(node, type, fields.route)) return;
    queue.wasFull = false;
    this.#setup.reportRoom(node);
  }

  #hasExpiries(): boolean {
    return this.#read(`SELECT 1 FROM meta WHERE ${isExpiry} LIMIT 1`).length > 0;
  }

  #hasExpired({ expiresAt }: Letter): boolean {
    return expiresAt !== undefined && expiresAt <= this.#setup.store.clockMs;
  }

  #removeExpired(letter: Letter): void {
    this.#setup.store.transaction((database) => this.#remove(database, letter));
    this.#setup.counters.expired++;
  }

  /** Must be called inside a transaction. */
  #remove(database: SqlDatabase, letter: Letter): void {
    const { id, node, from, body } = letter;
    if (letter.expiresAt !== undefined) deleteExpiry(database, `${expiryPrefix}${id}`);
    if (Number(database.prepare("DELETE FROM dead WHERE id = ?").run(id).changes) === 0) return;
    this.#setup.store.commits.tell((error) => {
      if (error !== undefined) return;
      this.count--;
      this.#shares.give(holderOf(node, from !== undefined), body.length + overheadBytes);
      this.#dequeue(letter);
    });
  }

  #get(id: number): Letter | undefined {
    const [row] = this.#read(
      `SELECT node, lane, sender, reason, attempts, ${selectText("error")}, ${selectedContents},
         (SELECT value FROM meta WHERE key = ?) AS expires
       FROM dead WHERE id = ?`,
      `${expiryPrefix}${id}`,
      id,
    );
    if (row === undefined) return undefined;
    return {
      id,
      node: row.node as string,
      lane: row.lane as number,
      ...this.#setup.store.columns.read(row.node as string, row),
      from: row.sender === null ? undefined : JSON.parse(row.sender as string),
      reason: row.reason as DeadReason,
      error: readText(row.error),
      attempts: row.attempts as number,
      expiresAt: row.expires as number | null ?? undefined,
    };
  }

  #read(sql: string, ...values: (string | number | null)[]): SqlRow[] {
    return this.#setup.store.read(sql, ...values);
  }
}

function deleteExpiry(database: SqlDatabase, key: string): void {
  database.prepare("DELETE FROM meta WHERE key = ?").run(key);
}

/** The quota owner. Each peer has separate shares for incoming and outgoing letters. */
function holderOf(node: string, incoming: boolean): string {
  return incoming ? `from ${node}` : `to ${node}`;
}

function queueOf(node: string, type: number, route: string | null): string {
  return JSON.stringify([node, type, route]);
}
