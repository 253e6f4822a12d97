/**
 * Makes the writes of one log durable, as a member of the shared journal (shared_journal.ts).
 *
 * Each segment of that journal starts with a _summary_ of every member: the positions and unapplied
 * entries of its shards. With a later checkpoint of the shards' states, it replaces all earlier
 * writes.
 *
 * If the last segment has the log's summary, the log _resumes_ its membership at once. Otherwise it
 * must _join_, and takes no writes until it has:
 * 1. It writes a summary.
 * 2. If its earlier writes are in a _parked_ file instead of the journal, or are damaged, it stores
 *    a checkpoint and then deletes that file.
 *
 * A new log also writes its marker, a file that shows that this node has a copy. A step that fails,
 * as on a full disk, is repeated.
 *
 * The joining and the marker together are the _setup_. The phases change as follows:
 * - `outside` to `joined`: by resuming in `start`, or by the setup.
 * - Either to `evicted`: when a checkpoint is overdue.
 * - `evicted` to `outside`: when `compact` has stored a checkpoint.
 */
import type { CopyWrite } from "@mycnet/protocols/replication";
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
import { journalName, markerFile, writeMarker } from "./files.ts";
import type { ShardJournal } from "./shard_journal.ts";
import { evictSegments, type JournalMember, type SharedJournal } from "./shared_journal.ts";

/** The pause after a step of the join has failed, in ms. */
const retryMs = 1000;

/**
 * A log's place in the shared journal.
 * - `outside`: it has yet to join.
 * - `joined`: the journal has all that the log needs, and no parked file overrides it.
 * - `evicted`: its checkpoint was overdue. It may join again once a checkpoint has succeeded.
 */
type Phase = "outside" | "joined" | "evicted";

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
  /** Keeps the shared journal open. */
  readonly #journalUse: AsyncDisposable;
  readonly #stopped = new AbortController();
  #hasMarker = false;
  #phase: Phase = "outside";
  /** Set while a join waits for its checkpoint. An eviction aborts the wait. */
  #joinWait: AbortController | undefined;
  #isStarted = false;
  /** The cluster's format, once the records are known to describe this generation. */
  #format: number | undefined;
  /** The attempt in progress to join the journal and write the marker. */
  #setup: Promise<void> | undefined;
  /** Why the setup has failed, or why the log was evicted. */
  #setupProblem: string | undefined;
  #retryAtMs = -Infinity;
  /** The journal's `slowSpells` at the last call of `takeSlowness`. */
  #seenSpells: { readonly journal: ShardJournal | undefined; count: number } | undefined;
  #closing: Promise<void> | undefined;

  private constructor(dependencies: LogDiskDependencies) {
    this.#dependencies = dependencies;
    this.#name = journalName(dependencies.log, dependencies.generation, dependencies.isResharded);
    this.#shared = dependencies.shared;
    this.#member = { ...dependencies.contents, evict: () => this.#evict() };
    this.#log = new RateLimitedLogger(dependencies.host);
    this.#journalUse = dependencies.shared.use();
  }

  /** Replays a log's writes, up to any damage. @throws as `ShardJournal.open`. */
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

  /** Begins to take writes, once the shards have their states. */
  start(): void {
    const { host, log } = this.#dependencies;
    const isResumed = this.#shared.resume(this.#name, this.#member);
    if (isResumed) this.#phase = "joined";
    if (this.damage !== undefined) {
      const line = "The journal of a replication log is damaged, and its copies are rebuilt.";
      host.log.error(line, { log, ...errorFields(this.damage) });
    }
    this.#isStarted = true;
    this.#ensureSetUp();
  }

  /** Why the disk takes no more entries for now, if it does not. */
  get problem(): string | undefined {
    return this.#phase === "joined" ? this.#journal?.problem : this.#setupProblem;
  }

  /** Returns true if the disk has had a spell of slow writes since the last call. */
  takeSlowness(): boolean {
    const journal = this.#journal;
    const count = journal?.slowSpells ?? 0;
    const seen = this.#seenSpells;
    // Spells from before this log joined the journal do not count. A journal that was opened again
    // is another object, with a count of its own.
    if (seen === undefined || seen.journal !== journal) {
      this.#seenSpells = { journal, count };
      return false;
    }
    const hasNewSpell = seen.count !== count;
    seen.count = count;
    return hasNewSpell;
  }

  /** True while a write is in flight, perhaps of another log. */
  get isBusy(): boolean {
    return this.#journal?.isBusy === true;
  }

  /** The bytes that may still be added while earlier writes are in flight. */
  get room(): number {
    return this.#phase === "joined" ? this.#shared.room : 0;
  }

  /** True if a checkpoint would free enough of the journal, or any of it on a full disk. */
  get wantsCheckpoint(): boolean {
    return this.#phase === "evicted" || this.#shared.isCheckpointDue(this.#name);
  }

  /** Resolves once the writes are durable. Batches complete in order. A failure is final. */
  write(writes: readonly CopyWrite[]): Promise<void> {
    return this.#shared.write(this.#name, writes);
  }

  /** Follows the cluster's format. @throws if the journal cannot be written, which is final. */
  async useFormat(format: number): Promise<void> {
    this.#format = format;
    this.#ensureSetUp();
    await this.#journal?.useFormat(format);
  }

  /** Stores every shard's state, and frees the older segments. */
  async compact(): Promise<void> {
    try {
      if (this.#shared.isMember(this.#name)) await this.#shared.compact(this.#name);
      else await this.#dependencies.contents.checkpoint();
    } catch (error) {
      if (this.#shared.isCheckpointDue(this.#name, evictSegments)) this.#evict();
      // Hide the eviction's general reason, since the caller reports the exact error.
      if (this.#phase === "evicted") this.#setupProblem = undefined;
      throw error;
    }
    if (this.#phase === "evicted") this.#phase = "outside";
  }

  /** Call this a few times a second. */
  tick(): void {
    this.#ensureSetUp();
  }

  [Symbol.asyncDispose](): Promise<void> {
    return this.#closing ??= this.#close();
  }

  async #close(): Promise<void> {
    this.#stopped.abort(new MycnetError("closed", "this node stopped hosting the log"));
    await using _use = this.#journalUse;
    await this.#setup;
    this.#shared.leave(this.#name);
  }

  /** The shared journal, while this log is a member. */
  get #journal(): ShardJournal | undefined {
    return this.#shared.isMember(this.#name) ? this.#shared.journal : undefined;
  }

  async #replay(): Promise<void> {
    const files = await this.#dependencies.store.list();
    this.#hasMarker = files.includes(markerFile(this.#name));
    const stored = await this.#shared.read(this.#name);
    for (const write of stored?.writes ?? []) this.#dependencies.contents.replay(write);
    this.damage = stored?.damage;
  }

  /** Joins the journal and writes the marker, unless that is done or in progress. */
  #ensureSetUp(): void {
    if (this.#phase === "joined" && this.#hasMarker) return;
    if (this.#phase === "evicted" || this.#setup !== undefined) return;
    const { host, log, contents } = this.#dependencies;
    if (!this.#isStarted || this.#stopped.signal.aborted || host.now() < this.#retryAtMs) return;
    // A new log creates no file before the records have confirmed its generation.
    if (!this.#hasMarker && this.#format === undefined) return;
    this.#setup = this.#joinAndMark().then(() => {
      this.#setupProblem = undefined;
    }, (error) => {
      // The shards stop before their disk does.
      if (this.#stopped.signal.aborted || codeOf(error) === "closed") return;
      this.#setupProblem = `its journal cannot be written: ${textOf(error)}`;
      this.#retryAtMs = host.now() + retryMs;
      const fields = { log, ...errorFields(error) };
      this.#log.say("warn", "Could not set up the journal of a replication log; retrying.", fields);
    }).finally(() => {
      this.#setup = undefined;
      contents.written();
    });
  }

  async #joinAndMark(): Promise<void> {
    if (this.#phase === "outside") await this.#join();
    if (this.#hasMarker) return;
    await writeMarker(this.#dependencies.store, this.#name);
    this.#hasMarker = true;
  }

  async #join(): Promise<void> {
    const { signal } = this.#stopped;
    const isContinued = this.damage === undefined;
    try {
      const joining = this.#shared.join(this.#name, this.#member, { isContinued, signal });
      const hasEarlierWrites = await orAborted(joining, signal);
      if (!hasEarlierWrites) {
        await this.#checkpointUnlessEvicted();
        await this.#shared.unpark(this.#name);
      }
    } catch (error) {
      this.#shared.leave(this.#name);
      throw error;
    }
    // The version must precede the first entry. A failure here fails the next write too.
    if (this.#format !== undefined) this.#journal?.useFormat(this.#format).catch(() => {});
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

  /** Leaves the journal. A log that cannot checkpoint would keep every log's segments on disk. */
  #evict(): void {
    // On a full disk the journal does not grow, and the log may still be needed for reads.
    if (this.#journal?.problem !== undefined) return;
    // A join is to blame only while it waits for its checkpoint. Its other steps wait for the disk.
    const isWritingJoin = this.#setup !== undefined && this.#joinWait === undefined;
    if (isWritingJoin) return;
    const reason = "a checkpoint is overdue";
    this.#joinWait?.abort(new MycnetError("timeout", reason));
    this.#setupProblem = `its state cannot be stored: ${reason}`;
    this.#shared.leave(this.#name);
    this.#phase = "evicted";
  }
}
