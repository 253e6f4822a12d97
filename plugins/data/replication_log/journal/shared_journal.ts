/**
 * The write-ahead log that all logs of a host share, so that their writes share each fdatasync.
 *
 * The difficulty is deleting old segments, since any one log could keep them all alive:
 * - An open log is a _member_. Every segment starts with a _summary_ of each member: its positions
 *   and unapplied entries. After a checkpoint of its states, a member needs no older segment.
 * - A _closed_ log makes neither summaries nor checkpoints. When the next segment starts it is
 *   _parked_: its writes move to a file of their own (parked.ts), until it joins again.
 * - A member whose checkpoint is overdue is _evicted_, and then parked too.
 *
 * If the journal is damaged, every log is parked with its readable writes, and a new journal
 * starts. Each log repairs itself when it is next opened, which may be much later.
 *
 * A log's life here: `use`, `read` its earlier writes, then `resume` or else `join`, then `write`
 * and `commit` for each flush, `compact` for each checkpoint, and at last `leave`. `erase` follows
 * a drop.
 */
import { type CopyWrite, copyWriteBytes } from "@mycnet/protocols/replication";
import {
  codeOf,
  errorFields,
  type Host,
  MycnetError,
  orAborted,
  RateLimitedLogger,
  SerialQueue,
  type Store,
} from "../../../../core/mod.ts";
import {
  keepDamagedJournal,
  parkedFile,
  removeDamagedJournal,
  segmentPattern,
  sharedName,
} from "./files.ts";
import {
  isParked,
  park,
  readParked,
  reencodeParked,
  type StoredLog,
  writeParked,
} from "./parked.ts";
import { decodeSections, encodeSections, type Section } from "./sections.ts";
import { checkpointSegments, ShardJournal } from "./shard_journal.ts";

/**
 * Segments grow with the shards, so that summaries and checkpoints stay a small part of the work.
 */
const segmentBytesPerShard = 8192;
const maxSegmentBytes = 32 * 1024 * 1024;
/** The summary of a log that joins is written in records of about this size. */
const summaryPieceBytes = 4 * 1024 * 1024;
/**
 * A member is evicted once it holds up this many segments, if its checkpoint fails or is overdue.
 */
export const evictSegments: number = 3 * checkpointSegments;
/**
 * A checkpoint is overdue after this long, in ms. Under load, even a prompt one spans many
 * segments.
 */
const overdueMs = 10_000;
/** How long a drop waits for the next segment, and then for the checkpoints, in ms. */
const eraseWaitMs = 30_000;
/** How long the writes of closed logs stay in memory after they were read, in ms. */
const cacheMs = 10_000;

/** An open log, as its journal sees it. */
export interface JournalMember {
  readonly shards: number;
  /** Yields a write for each shard that stands for all earlier ones, given a later checkpoint. */
  summary(): Iterable<CopyWrite>;
  /** Durably stores the state of every shard. */
  checkpoint(): Promise<void>;
  /** Asks the log to leave the journal until it has made a checkpoint. */
  evict(): void;
}

/** Options of {@linkcode SharedJournal.join}. */
export interface JoinOptions {
  /** True if the log continues from the writes that `read` returned, and those were undamaged. */
  readonly isContinued: boolean;
  readonly signal: AbortSignal;
}

interface Membership {
  readonly member: JournalMember;
  /** The oldest segment that the log needs. */
  neededFrom: number;
  /** False while the log joins, until its summary is durable. */
  isSummarized: boolean;
  /** Since when a checkpoint has been due. */
  dueSinceMs?: number | undefined;
}

/** A log that has writes in the journal, but is not a member. */
interface ClosedLog {
  readonly neededFrom: number;
  /**
   * True while the log could become a member again without writing a summary. That ends when a new
   * segment starts without it, or when it may have been parked.
   */
  canResume: boolean;
  /** Resolves once its last writes have ended. */
  readonly written?: Promise<void> | undefined;
}

/** A log's writes, as far as the journal has been read. */
interface ReadLog extends StoredLog {
  writes: CopyWrite[];
  damage?: unknown;
  /** The last segment with its summary or its start. */
  summarizedIn: number;
}

/** The shared journal. It creates no file until a log joins, and is open only while it is used. */
export class SharedJournal implements AsyncDisposable {
  /** Undefined while it is closed. */
  journal: ShardJournal | undefined;
  readonly #host: Host;
  readonly #store: Store;
  readonly #onWritten: () => void;
  readonly #log: RateLimitedLogger;
  /** Serializes the operations that open, read or remove files. */
  readonly #fileOperations = new SerialQueue(
    4096,
    "operations are waiting for the journal of the shards",
  );
  readonly #members = new Map<string, Membership>();
  readonly #closed = new Map<string, ClosedLog>();
  /** The logs whose parked file may return after a crash, since its removal has failed. */
  readonly #unconfirmedUnparks = new Set<string>();
  /**
   * The store's files at the first use, plus the files parked since. Each look at the disk takes a
   * turn of the event loop, so without this list the logs would open one after another.
   */
  #knownFiles: Set<string> | undefined;
  /** Lets logs that open together share one reading of the journal. */
  #cache = new Map<string, ReadLog>();
  #cachedMs = 0;
  /** The writes since the last `commit`, and the promise that all their writers share. */
  #batch: (PromiseWithResolvers<void> & { readonly sections: Section[] }) | undefined;
  #batchBytes = 0;
  /** The number of `use` calls that have not been disposed. */
  #users = 0;
  #isTrimDue = false;
  #isDisposed = false;

  /** @param written is called whenever a write has ended. */
  constructor(host: Host, store: Store, written: () => void) {
    this.#host = host;
    this.#store = store;
    this.#onWritten = written;
    this.#log = new RateLimitedLogger(host);
  }

  /** The bytes that members may still add while earlier writes are in flight. */
  get room(): number {
    return this.journal!.room - this.#batchBytes;
  }

  /** Keeps the journal from closing until disposed. Call it before anything else. */
  use(): AsyncDisposable {
    this.#users++;
    return {
      [Symbol.asyncDispose]: async () => {
        this.#users--;
        if (this.#users === 0) await this.#close();
      },
    };
  }

  /**
   * Returns the writes of a log that is not a member, if it has any. A parked file overrides the
   * journal.
   * @throws as `ShardJournal.open`.
   */
  read(name: string): Promise<StoredLog | undefined> {
    return this.#fileOperations.take(async () => {
      await this.#openExisting();
      const parked = this.#mayBeParked(name)
        ? await readParked(this.#host, this.#store, name)
        : undefined;
      if (parked !== undefined) this.#closed.delete(name);
      return parked ?? (this.#closed.has(name) ? await this.#rereadClosed(name) : undefined);
    });
  }

  /** Opens the journal, which re-encrypts it and the parked files with the current state key. */
  async rewrite(): Promise<void> {
    await using _use = this.use();
    await this.#fileOperations.take(() => this.#openExisting());
  }

  /** Durably replaces all writes of a log that is not a member. */
  replace(name: string, log: StoredLog): Promise<void> {
    return this.#fileOperations.take(() => {
      this.#knownFiles?.add(parkedFile(name));
      return writeParked(this.#host, this.#store, name, log);
    });
  }

  /**
   * Makes a closed log a member again without any write. Returns false if it must `join` instead.
   */
  resume(name: string, member: JournalMember): boolean {
    const closed = this.#closed.get(name);
    if (!closed?.canResume || this.#unconfirmedUnparks.has(name)) return false;
    this.#forgetClosed(name);
    this.#members.set(name, { member, neededFrom: closed.neededFrom, isSummarized: true });
    return true;
  }

  /**
   * Makes a log a member with a summary, which is durable once this resolves.
   * @returns true if the journal has the log's earlier writes too. Otherwise they may be parked.
   * Call {@linkcode unpark} after a checkpoint, and write nothing until then.
   * @throws `unavailable` if the disk is full. After any failure, call {@linkcode leave}.
   */
  async join(name: string, member: JournalMember, options: JoinOptions): Promise<boolean> {
    const { journal, membership, hasEarlierWrites } = await this.#fileOperations.take(() =>
      this.#admit(name, member, options)
    );
    for (const section of summarySections(name, member, hasEarlierWrites)) {
      options.signal.throwIfAborted();
      await journal.append(encodeSections(journal.version, [section]));
    }
    membership.isSummarized = true;
    return hasEarlierWrites;
  }

  /** Removes the parked file of a member, if it has one. */
  async unpark(name: string): Promise<void> {
    if (!await this.#isParked(name)) return;
    this.#unconfirmedUnparks.add(name);
    await this.#store.remove(parkedFile(name));
    this.#unconfirmedUnparks.delete(name);
  }

  /** True from the moment at which a log must pass all its writes to this journal. */
  isMember(name: string): boolean {
    return this.#members.has(name);
  }

  /** Ends a log's membership. Its writes are kept. */
  leave(name: string): void {
    const membership = this.#members.get(name);
    if (membership === undefined) return;
    this.#members.delete(name);
    this.#cache.delete(name);
    const { neededFrom, isSummarized } = membership;
    const written = this.journal?.segments.synced().catch(() => {}); // The writers get the error.
    this.#closed.set(name, { neededFrom, canResume: isSummarized, written });
  }

  /** Adds a member's writes to the next {@linkcode commit}. Resolves once they are durable. */
  write(name: string, writes: readonly CopyWrite[]): Promise<void> {
    this.#batch ??= { ...Promise.withResolvers<void>(), sections: [] };
    this.#batch.sections.push({ kind: "writes", name, writes });
    for (const write of writes) this.#batchBytes += copyWriteBytes(write);
    return this.#batch.promise;
  }

  /**
   * Appends the added writes as one record. Call it in the same turn, so no summary overtakes them.
   */
  commit(): void {
    const batch = this.#batch;
    if (batch === undefined) return;
    this.#batch = undefined;
    this.#batchBytes = 0;
    const journal = this.journal!;
    journal.append(encodeSections(journal.version, batch.sections))
      .then(batch.resolve, batch.reject);
  }

  /** True if a member keeps `enough` full segments from being deleted, and so should checkpoint. */
  isCheckpointDue(name: string, enough?: number): boolean {
    const membership = this.#members.get(name);
    return membership !== undefined && this.journal!.isCheckpointDue(membership.neededFrom, enough);
  }

  /** Makes a member store a checkpoint, and then schedules the removal of unneeded segments. */
  async compact(name: string): Promise<void> {
    const membership = this.#members.get(name);
    if (membership === undefined) return;
    // The checkpoint replaces the segments before the current one, if that has the log's summary.
    const segment = membership.isSummarized ? this.journal!.segments.segment : 0;
    await membership.member.checkpoint();
    membership.neededFrom = Math.max(membership.neededFrom, segment);
    membership.dueSinceMs = undefined;
    this.#trimSoon();
  }

  /** Removes all writes of dropped logs from the disk, by replacing every segment. */
  async erase(names: readonly string[]): Promise<void> {
    await using _use = this.use();
    const journal = await this.#fileOperations.take(() => this.#eraseWithoutWriting(names));
    if (journal === undefined) return;
    await this.#withEraseTimeout(journal.segments.endSegment());
    const emptyRecord = Uint8Array.of(journal.version);
    await this.#withEraseTimeout(journal.append(emptyRecord));
    // That record has started a segment. All other logs must now stop needing the older ones.
    const cleanSegment = journal.segments.segment;
    await Promise.all([...this.#members.keys()].map((it) => this.#compactOrEvict(it)));
    await this.#fileOperations.take(async () => {
      await this.#parkAll((it) => it.neededFrom < cleanSegment);
      await this.#deleteUnneededSegments();
    });
    if (journal.segments.firstSegment >= cleanSegment) return;
    throw new MycnetError("conflict", "a log still needs the older segments");
  }

  /** Call this a few times a second. */
  tick(): void {
    const { journal } = this;
    if (journal === undefined) return;
    journal.tick();
    if (this.#cache.size > 0 && this.#host.now() - this.#cachedMs > cacheMs) this.#cache.clear();
    const hasManySegments = journal.isCheckpointDue(journal.segments.firstSegment);
    if (hasManySegments) this.#evictOverdue(journal);
    if (hasManySegments || this.#closed.values().some((it) => !it.canResume)) this.#trimSoon();
  }

  [Symbol.asyncDispose](): Promise<void> {
    this.#isDisposed = true;
    return this.#close();
  }

  async #close(): Promise<void> {
    // Closing starts outside the queue: a queued operation may wait for disk space until then.
    const { journal } = this;
    const closing = journal?.[Symbol.asyncDispose]();
    await this.#fileOperations.take(async () => {
      const wasOpenedSince = this.journal !== journal;
      await (wasOpenedSince ? this.journal?.[Symbol.asyncDispose]() : closing);
      this.journal = undefined;
      this.#knownFiles = undefined;
      this.#closed.clear();
      this.#cache.clear();
    });
  }

  /** Makes a log a member that has no summary yet. Run it among the file operations. */
  async #admit(name: string, member: JournalMember, { isContinued, signal }: JoinOptions) {
    signal.throwIfAborted();
    const journal = await this.#open();
    const { segments } = journal;
    // On a full disk, the summary may still fit in the open segment. The log can then be read.
    const fitsOpenSegment = isContinued && summaryBytes(member) < segments.freeBytes;
    if (!fitsOpenSegment) await segments.checkRoom();

    const closed = this.#closed.get(name);
    const hasParkedFile = this.#unconfirmedUnparks.has(name) || await this.#isParked(name);
    // A parked file overrides the journal, so the journal's writes count only without one.
    const hasEarlierWrites = closed !== undefined && isContinued && !hasParkedFile;
    // The new summary discards the log's writes. Parking keeps them until its checkpoint is stored.
    if (closed !== undefined && !hasEarlierWrites) await this.#park(name);

    signal.throwIfAborted();
    const neededFrom = hasEarlierWrites ? closed.neededFrom : segments.segment;
    const membership: Membership = { member, neededFrom, isSummarized: false };
    this.#forgetClosed(name);
    this.#members.set(name, membership);
    return { journal, membership, hasEarlierWrites };
  }

  #forgetClosed(name: string): void {
    this.#closed.delete(name);
    this.#cache.delete(name);
  }

  /** The part of `erase` that works on a full disk too. Returns the journal, if there is one. */
  async #eraseWithoutWriting(names: readonly string[]): Promise<ShardJournal | undefined> {
    await this.#openExisting();
    for (const name of names) this.#closed.delete(name);
    await removeDamagedJournal(this.#store, sharedName);
    if (this.journal !== undefined) await this.#deleteUnneededSegments();
    return this.journal;
  }

  async #withEraseTimeout(work: Promise<void>): Promise<void> {
    const timeout = new AbortController();
    const message = `the journal of the shards has waited for ${eraseWaitMs / 1000} s`;
    using _timer = this.#host.after(
      eraseWaitMs,
      () => timeout.abort(new MycnetError("timeout", message)),
    );
    await orAborted(work, timeout.signal);
  }

  async #compactOrEvict(name: string): Promise<void> {
    try {
      await this.#withEraseTimeout(this.compact(name));
    } catch {
      this.#members.get(name)?.member.evict(); // The log tries again, and reports the error.
    }
  }

  #evictOverdue(journal: ShardJournal): void {
    const nowMs = this.#host.now();
    for (const membership of this.#members.values()) {
      if (!journal.isCheckpointDue(membership.neededFrom)) continue;
      membership.dueSinceMs ??= nowMs;
      if (nowMs - membership.dueSinceMs < overdueMs) continue;
      if (journal.isCheckpointDue(membership.neededFrom, evictSegments)) membership.member.evict();
    }
  }

  /** Opens the journal if it has a segment on disk. Unlike `#open`, it creates none. */
  async #openExisting(): Promise<void> {
    if (this.journal !== undefined) return;
    const pattern = segmentPattern(sharedName);
    if (this.#knownFiles === undefined) {
      this.#knownFiles = new Set(await this.#store.list());
      await reencodeParked(this.#host, this.#store, this.#knownFiles);
    }
    if (this.#knownFiles.values().some((it) => pattern.test(it))) await this.#open();
  }

  /** False only if the log certainly has no parked file. It does not look at the disk. */
  #mayBeParked(name: string): boolean {
    return this.#knownFiles?.has(parkedFile(name)) ?? true;
  }

  async #isParked(name: string): Promise<boolean> {
    return this.#mayBeParked(name) && await isParked(this.#store, name);
  }

  #writeParked(name: string, read: () => StoredLog | Promise<StoredLog>): Promise<void> {
    this.#knownFiles?.add(parkedFile(name));
    return park(this.#host, this.#store, name, read);
  }

  async #open(): Promise<ShardJournal> {
    if (this.#isDisposed) throw new MycnetError("closed", "this node is stopping or reloading");
    if (this.journal !== undefined) return this.journal;
    const logs = new Map<string, ReadLog>();
    const journal = await this.#openAndReplay(logs).catch(async (error) => {
      if (codeOf(error) !== "corrupted") throw error;
      await this.#salvage(logs, error);
      logs.clear();
      return await this.#openAndReplay(logs);
    });
    const { firstSegment, segment } = journal.segments;
    for (const [name, { summarizedIn }] of logs) {
      this.#closed.set(name, { neededFrom: firstSegment, canResume: summarizedIn === segment });
    }
    this.#setCache(logs);
    return this.journal = journal;
  }

  #openAndReplay(logs: Map<string, ReadLog>): Promise<ShardJournal> {
    return ShardJournal.open(this.#host, this.#store, {
      name: sharedName,
      replay: (record, segment) => addSections(logs, decodeSections(record), segment),
      summary: (version) => this.#summarize(version),
      nextSegmentBytes: () => {
        const shards = this.#members.values().reduce((sum, it) => sum + it.member.shards, 0);
        return Math.min(maxSegmentBytes, shards * segmentBytesPerShard);
      },
      written: this.#onWritten,
    });
  }

  /** Parks the readable writes of each log, marked as damaged, and sets the damaged files aside. */
  async #salvage(logs: ReadonlyMap<string, ReadLog>, damage: unknown): Promise<void> {
    for (const [name, { writes }] of logs) {
      await this.#writeParked(name, () => ({ writes, damage }));
    }
    const kept = await keepDamagedJournal(this.#store, sharedName);
    const line = "The journal of this node's shards is damaged, and their copies are rebuilt.";
    this.#host.log.error(line, { kept, ...errorFields(damage) });
  }

  /**
   * Returns the first record of a new segment. Closed logs are not in it, so they cannot resume.
   */
  #summarize(version: number): Uint8Array {
    for (const closed of this.#closed.values()) closed.canResume = false;
    const sections = Array.from(
      this.#members,
      ([name, { member }]): Section => ({ kind: "summary", name, writes: [...member.summary()] }),
    );
    return encodeSections(version, sections);
  }

  /** Rereads the journal for one closed log, and caches the writes of all of them. */
  async #rereadClosed(name: string): Promise<StoredLog> {
    const cached = this.#cache.get(name);
    if (cached !== undefined) return cached;
    const { segments } = this.journal!;
    const logs = new Map(this.#closed.keys().map((it) => [it, emptyLog()]));
    const closed = new Map(this.#closed);
    await Promise.all(closed.values().map((it) => it.written));
    try {
      await segments.reread((record, segment) => {
        addSections(logs, decodeSections(record).filter((it) => logs.has(it.name)), segment);
      });
    } catch (error) {
      if (codeOf(error) !== "corrupted") throw error;
      for (const log of logs.values()) log.damage = error;
      for (const it of closed.values()) it.canResume = false;
    }
    // A log that has resumed meanwhile has later writes. If it has closed again, it has a new
    // `ClosedLog` object, which this comparison detects.
    const isStillClosed = (log: string) => this.#closed.get(log) === closed.get(log);
    this.#setCache(new Map([...logs].filter(([log]) => isStillClosed(log))));
    return logs.get(name)!;
  }

  #setCache(logs: Map<string, ReadLog>): void {
    this.#cache = logs;
    this.#cachedMs = this.#host.now();
  }

  async #park(name: string): Promise<void> {
    this.#closed.get(name)!.canResume = false;
    await this.#writeParked(name, () => this.#rereadClosed(name));
    this.#forgetClosed(name);
  }

  async #parkAll(isDue: (closed: ClosedLog) => boolean): Promise<void> {
    for (const [name, closed] of this.#closed) if (isDue(closed)) await this.#park(name);
  }

  #trimSoon(): void {
    if (this.#isTrimDue) return;
    this.#isTrimDue = true;
    this.#fileOperations.take(() => this.#trim()).catch((error) => {
      if (codeOf(error) === "closed") return;
      const line = "Could not shorten the journal of this node's shards; retrying.";
      this.#log.say("warn", line, errorFields(error));
    });
  }

  /** Deletes the segments that no log needs, and parks the closed logs that hold others up. */
  async #trim(): Promise<void> {
    this.#isTrimDue = false;
    const { journal } = this;
    if (journal === undefined) return;
    await this.#deleteUnneededSegments();
    // Parking would wait for a write that has no room, and hold up the removals that make room.
    if (journal.segments.lacksRoom && journal.isBusy) return;
    // Closed logs are parked early, while the disk has room for their files.
    await this.#parkAll((it) =>
      !it.canResume || journal.isCheckpointDue(it.neededFrom, evictSegments)
    );
    await this.#deleteUnneededSegments();
  }

  #deleteUnneededSegments(): Promise<void> {
    const { segments } = this.journal!;
    const needed = [...this.#members.values(), ...this.#closed.values()].map((it) => it.neededFrom);
    return segments.drop(Math.min(segments.segment, ...needed));
  }
}

function summaryBytes(member: JournalMember): number {
  let bytes = 0;
  for (const write of member.summary()) bytes += copyWriteBytes(write);
  return bytes;
}

/**
 * Splits the summary of a joining log into sections of bounded size. If the journal has the log's
 * earlier writes, only the last section is marked as a summary, since a crash may cut it off.
 */
function* summarySections(
  name: string,
  member: JournalMember,
  hasEarlierWrites: boolean,
): Generator<Section> {
  let kind: Section["kind"] = hasEarlierWrites ? "writes" : "start";
  let writes: CopyWrite[] = [];
  let bytes = 0;
  for (const write of member.summary()) {
    writes.push(write);
    bytes += copyWriteBytes(write);
    if (bytes < summaryPieceBytes) continue;
    yield { kind, name, writes };
    kind = "writes";
    writes = [];
    bytes = 0;
  }
  yield { kind: hasEarlierWrites ? "summary" : kind, name, writes };
}

function emptyLog(): ReadLog {
  return { writes: [], summarizedIn: 0 };
}

/**
 * Adds the sections of a record to their logs. `start` discards the log's earlier writes, `summary`
 * adds to them and marks its segment as summarized, and `writes` only adds.
 */
function addSections(
  logs: Map<string, ReadLog>,
  sections: readonly Section[],
  segment: number,
): void {
  for (const { kind, name, writes } of sections) {
    const log = logs.getOrInsertComputed(name, emptyLog);
    if (kind === "start") log.writes = [];
    if (kind !== "writes") log.summarizedIn = segment;
    for (const write of writes) log.writes.push(write);
  }
}
