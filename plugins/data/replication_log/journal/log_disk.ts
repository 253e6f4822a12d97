/**
 * Makes the writes of one log durable: in a journal of its own until the upgrade to release 5 is
 * finalized, and from then on in the shared journal.
 *
 * The log moves while it serves. It joins the shared journal with a summary, and writes to both. A
 * checkpoint then makes the shared journal complete, and the marker (files.ts) makes it the one that
 * counts. So a crash or a full disk at any point leaves one whole journal, and the move is repeated.
 */
import { type CopyWrite, decodeCopyWrites, encodeCopyWrites } from "@mycnet/protocols/replication";
import {
  codeOf,
  errorFields,
  type Host,
  MycnetError,
  orAborted,
  RateLimitedLogger,
  type Store,
  textOf,
} from "../../../../core/mod.ts";
import { sharedFormat } from "../settings/config.ts";
import {
  journalName,
  keepDamagedJournal,
  markerFile,
  ownJournalFiles,
  segmentPattern,
  writeMarker,
} from "./files.ts";
import { ShardJournal } from "./shard_journal.ts";
import { evictSegments, type JournalMember, type SharedJournal } from "./shared_journal.ts";

/** The pause after a step of the move has failed, in ms. */
const retryMs = 1000;

/**
 * How far a log has moved to the shared journal.
 * - `joined`: that journal has all that the log needs, and no parked file overrides it.
 * - `moved`: nothing is left to do.
 * - `evicted`: it is `outside` again after its next checkpoint.
 */
type MovePhase = "outside" | "joined" | "moved" | "evicted";

/** The callbacks through which a {@linkcode LogDisk} reaches the shards. */
export interface DiskContents extends Omit<JournalMember, "evict"> {
  /** Gets each stored write, in order. */
  replay(write: CopyWrite): void;
  /** Called when the disk may have room for more writes. */
  written(): void;
}

/** The dependencies of {@linkcode LogDisk}. */
export interface LogDiskDependencies {
  readonly host: Host;
  readonly store: Store;
  readonly shared: SharedJournal;
  readonly log: string;
  readonly generation: number;
  readonly isResharded?: boolean;
  readonly contents: DiskContents;
}

/** The journal of one log on this node. */
export class LogDisk implements AsyncDisposable {
  /** Why the stored writes could not be read to their end. */
  damage: unknown;
  readonly #dependencies: LogDiskDependencies;
  readonly #name: string;
  readonly #shared: SharedJournal;
  readonly #member: JournalMember;
  readonly #log: RateLimitedLogger;
  readonly #use: AsyncDisposable;
  readonly #stopped = new AbortController();
  #own: ShardJournal | undefined;
  #isOwnDamaged = false;
  /** False if the log has never had a journal of its own here, or its files are known to be gone. */
  #mayHaveOwnFiles = false;
  /** `unsure` after a failure to write it. */
  #marker: "absent" | "unsure" | "written" = "absent";
  #phase: MovePhase = "outside";
  /** Set while a join waits for its checkpoint. It ends that wait. */
  #joinWait: AbortController | undefined;
  #isStarted = false;
  /** The cluster's format, once it is known. */
  #format: number | undefined;
  #settling: Promise<void> | undefined;
  #settleProblem: string | undefined;
  #retryAtMs = -Infinity;
  #seenSpells: { readonly journal: ShardJournal | undefined; count: number } | undefined;
  #lastWrite: Promise<void> | undefined;
  #closing: Promise<void> | undefined;

  private constructor(dependencies: LogDiskDependencies) {
    this.#dependencies = dependencies;
    this.#name = journalName(dependencies.log, dependencies.generation, dependencies.isResharded);
    this.#shared = dependencies.shared;
    this.#member = { ...dependencies.contents, evict: () => this.#evict() };
    this.#log = new RateLimitedLogger(dependencies.host);
    this.#use = dependencies.shared.use();
  }

  /** Replays a log's writes, up to any damage. @throws as {@linkcode ShardJournal.open}. */
  static async open(dependencies: LogDiskDependencies): Promise<LogDisk> {
    const disk = new LogDisk(dependencies);
    try {
      await disk.#replay();
    } catch (error) {
      await disk[Symbol.asyncDispose]();
      throw error;
    }
    return disk;
  }

  /** Begins to take writes, once the shards have their states. After a failure, call it again. */
  async start(): Promise<void> {
    const { host, store, log, contents } = this.#dependencies;
    let kept: string[] | undefined;
    if (this.#isOwnDamaged) {
      // Until the states have what was readable, only the damaged journal has it.
      await contents.checkpoint();
      kept = await keepDamagedJournal(store, this.#name);
    } else if (this.#own === undefined) {
      const isResumed = this.#shared.resume(this.#name, this.#member);
      if (isResumed) this.#phase = "joined";
    }
    if (this.damage !== undefined) {
      const line = "The journal of a replication log is damaged, and its copies are rebuilt.";
      host.log.error(line, { log, kept, ...errorFields(this.damage) });
    }
    this.#isStarted = true;
    this.#settle();
  }

  /** Why the disk takes no more entries for now, if it does not. */
  get problem(): string | undefined {
    if (this.#isHeld) return this.#settleProblem;
    return this.#own?.problem ?? this.#sharedJournal?.problem;
  }

  /** Returns true if the disk has been slow since the last call. */
  takeSlowness(): boolean {
    const journal = this.#own ?? this.#sharedJournal;
    const count = journal?.slowSpells ?? 0;
    const seen = this.#seenSpells;
    if (seen?.journal === journal && seen?.count === count) return false;
    this.#seenSpells = { journal, count };
    return seen !== undefined && seen.journal === journal;
  }

  /** True while a write is in flight, perhaps of another log. */
  get isBusy(): boolean {
    return this.#own?.isBusy === true || this.#sharedJournal?.isBusy === true;
  }

  /** The bytes that may still be added while earlier writes are in flight. */
  get room(): number {
    if (this.#isHeld) return 0;
    const shared = this.#shared.isMember(this.#name) ? this.#shared.room : Infinity;
    return Math.min(shared, this.#own?.room ?? Infinity);
  }

  /** True if a checkpoint would free enough of the journal, or any of it on a full disk. */
  get wantsCheckpoint(): boolean {
    const own = this.#own;
    return this.#phase === "evicted" || this.#shared.isCheckpointDue(this.#name) ||
      own !== undefined && own.isCheckpointDue(own.segments.firstSegment);
  }

  /** Resolves once the writes are durable. Batches complete in order. A failure is final. */
  write(writes: readonly CopyWrite[]): Promise<void> {
    const own = this.#withOwn((it) => it.append(encodeCopyWrites(it.version, writes)));
    const isMember = this.#shared.isMember(this.#name);
    const shared = isMember ? this.#shared.write(this.#name, writes) : undefined;
    if (this.#phase === "moved") return shared!;
    // While the set of journals changes, a batch could otherwise overtake an earlier one.
    return this.#lastWrite = Promise.all([this.#lastWrite, own, shared]).then(() => {});
  }

  /** Follows the cluster's format. @throws if the journal cannot be written, which is final. */
  async useFormat(format: number): Promise<void> {
    this.#format = format;
    this.#settle();
    await this.#withOwn((it) => it.useFormat(format));
    await this.#sharedJournal?.useFormat(format);
  }

  /** Stores every shard's state, and frees the older segments. */
  async compact(): Promise<void> {
    const own = this.#own?.segments;
    const segment = own?.segment ?? 0;
    try {
      if (this.#shared.isMember(this.#name)) await this.#shared.compact(this.#name);
      else await this.#dependencies.contents.checkpoint();
    } catch (error) {
      if (this.#shared.isCheckpointDue(this.#name, evictSegments)) this.#evict();
      // The caller reports the exact cause.
      if (this.#phase === "evicted") this.#settleProblem = undefined;
      throw error;
    }
    if (this.#phase === "evicted") this.#phase = "outside";
    await own?.drop(segment);
  }

  /** Call this a few times a second. */
  tick(): void {
    this.#own?.tick();
    this.#settle();
  }

  [Symbol.asyncDispose](): Promise<void> {
    return this.#closing ??= this.#close();
  }

  async #close(): Promise<void> {
    this.#stopped.abort(new MycnetError("closed", "this node stopped hosting the log"));
    await using _use = this.#use;
    await this.#settling;
    this.#shared.leave(this.#name);
    await this.#own?.[Symbol.asyncDispose]();
  }

  get #sharedJournal(): ShardJournal | undefined {
    return this.#shared.isMember(this.#name) ? this.#shared.journal : undefined;
  }

  /** True while a write would not reach the journal that a restart reads. */
  get #isHeld(): boolean {
    if (this.#phase === "joined" || this.#phase === "moved") return false;
    return this.#own === undefined || this.#marker !== "absent";
  }

  /** Writes to the log's own journal, if it has one. After the move, a failure does not matter. */
  #withOwn(write: (journal: ShardJournal) => Promise<void>): Promise<void> | undefined {
    if (this.#own === undefined) return undefined;
    return write(this.#own).catch((error) => {
      if (this.#own !== undefined) throw error;
    });
  }

  async #replay(): Promise<void> {
    const { store, contents } = this.#dependencies;
    const files = await store.list();
    const pattern = segmentPattern(this.#name);
    this.#mayHaveOwnFiles = ownJournalFiles(files, this.#name).length > 0;
    if (files.includes(markerFile(this.#name))) this.#marker = "written";
    else if (files.some((it) => pattern.test(it))) {
      return await this.#openOwn().catch((error) => {
        if (codeOf(error) !== "corrupted") throw error;
        this.damage = error;
        this.#isOwnDamaged = true;
      });
    }
    const stored = await this.#shared.read(this.#name);
    if (stored === undefined) return;
    // Only a finalized cluster has written these, so the log must not start a journal of its own.
    if (this.#marker === "absent") this.#marker = "unsure";
    for (const write of stored.writes) contents.replay(write);
    this.damage = stored.damage;
  }

  async #openOwn(): Promise<void> {
    const { host, store, contents } = this.#dependencies;
    this.#mayHaveOwnFiles = true;
    this.#own = await ShardJournal.open(host, store, {
      name: this.#name,
      version: 1,
      replay: (record) => decodeCopyWrites(record).forEach((it) => contents.replay(it)),
      summary: (version) => encodeCopyWrites(version, [...contents.summary()]),
      written: contents.written,
    });
  }

  /** Takes the log to the journal that it should have, unless that is done or in progress. */
  #settle(): void {
    if (this.#phase === "moved" || this.#settling !== undefined || this.#phase === "evicted") {
      return;
    }
    const { host, log, contents } = this.#dependencies;
    if (!this.#isStarted || this.#stopped.signal.aborted || host.now() < this.#retryAtMs) return;
    const format = this.#format;
    const isShared = this.#marker !== "absent" || (format ?? 0) >= sharedFormat;
    if (!isShared && (format === undefined || this.#own !== undefined)) return;
    const step = isShared ? this.#move() : this.#createOwn(format!);
    this.#settling = step.then(() => {
      this.#settleProblem = undefined;
    }, (error) => {
      // The shards stop before their disk does.
      if (this.#stopped.signal.aborted || codeOf(error) === "closed") return;
      this.#settleProblem = `its journal cannot be written: ${textOf(error)}`;
      this.#retryAtMs = host.now() + retryMs;
      const fields = { log, ...errorFields(error) };
      this.#log.say("warn", "Could not set up the journal of a replication log; retrying.", fields);
    }).finally(() => {
      this.#settling = undefined;
      contents.written();
    });
  }

  async #createOwn(format: number): Promise<void> {
    await this.#openOwn();
    // This may wait for disk space. If it fails, so does the next write.
    this.#own!.useFormat(format).catch(() => {});
  }

  async #move(): Promise<void> {
    const { store } = this.#dependencies;
    if (this.#phase === "outside") await this.#join();
    if (this.#marker !== "written") {
      this.#marker = "unsure";
      await writeMarker(store, this.#name);
      this.#marker = "written";
    }
    const own = this.#own;
    this.#own = undefined;
    await own?.[Symbol.asyncDispose]();
    const files = this.#mayHaveOwnFiles ? await store.list() : [];
    for (const file of ownJournalFiles(files, this.#name)) await store.remove(file);
    this.#phase = "moved";
  }

  async #join(): Promise<void> {
    const { signal } = this.#stopped;
    const isContinued = this.#own === undefined && this.damage === undefined;
    try {
      const joining = this.#shared.join(this.#name, this.#member, { isContinued, signal });
      const isWhole = await orAborted(joining, signal);
      if (!isWhole) {
        await this.#checkpointUnlessEvicted();
        await this.#shared.unpark(this.#name);
      }
    } catch (error) {
      this.#shared.leave(this.#name);
      throw error;
    }
    // Before the first entry. This may wait for disk space. If it fails, so does the next write.
    if (this.#format !== undefined) this.#sharedJournal?.useFormat(this.#format).catch(() => {});
    this.#phase = "joined";
    this.#dependencies.contents.written();
  }

  async #checkpointUnlessEvicted(): Promise<void> {
    this.#joinWait = new AbortController();
    const { signal } = this.#joinWait;
    try {
      await orAborted(this.#dependencies.contents.checkpoint(), signal);
      signal.throwIfAborted();
    } finally {
      this.#joinWait = undefined;
    }
  }

  /** Keeps a state that cannot be stored from filling the disk with the writes of other logs. */
  #evict(): void {
    // On a full disk the journal does not grow, and the log may still be needed for reads.
    if (this.#sharedJournal?.problem !== undefined) return;
    // The other steps of a move wait only for the disk.
    if (this.#settling !== undefined && this.#joinWait === undefined) return;
    const reason = "a checkpoint is overdue";
    this.#joinWait?.abort(new MycnetError("timeout", reason));
    this.#settleProblem = `its state cannot be stored: ${reason}`;
    this.#shared.leave(this.#name);
    this.#phase = "evicted";
  }
}
