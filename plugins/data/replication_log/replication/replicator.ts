/**
 * The data path of one log on one node: entries go to the disk and to the followers, and
 * acknowledgements come back.
 *
 * Nothing is written or sent at once. An event only marks its shard as _dirty_. At the end of the
 * turn, flow_control/flusher.ts calls `collect`, which gathers the writes and messages of all dirty
 * shards, and then `apply`, which applies what is committed.
 *
 * An idle shard _sleeps_: ticks skip it.
 *
 * A `problem` makes this node refuse appends. One of the disk or of a checkpoint may pass, and is
 * retried. A _failure_ is final: the log stops here until the node restarts.
 *
 * Public methods without a comment implement `ShardOwner` (shard.ts), which describes them.
 */
import {
  type CopyWrite,
  copyWriteBytes,
  type ShardMessage,
  type ShardReject,
} from "@mycnet/protocols/replication";
import {
  Condition,
  errorFields,
  type Host,
  MycnetError,
  orAborted,
  RateLimitedLogger,
  type ShardState,
  type Store,
  textOf,
} from "../../../../core/mod.ts";
import { generationName } from "../../../shared/shards/log_generation.ts";
import type { ReadableState } from "../../../shared/shards/local_reads.ts";
import type { EntryBudgets } from "../flow_control/entry_budget.ts";
import type { CopyWindows } from "../flow_control/window.ts";
import type { Channel } from "../hosts/channel.ts";
import { journalName } from "../journal/files.ts";
import { convertOwnJournal } from "../journal/legacy/own_journal.ts";
import { type DiskContents, LogDisk } from "../journal/log_disk.ts";
import type { SharedJournal } from "../journal/shared_journal.ts";
import { LocalReads, type ReadSettings } from "../reads/local_reads.ts";
import { Shard, type ShardOwner } from "../shard/shard.ts";
import { checkpointAll } from "./checkpoint.ts";
import type { CommitSampler } from "./commit_sampler.ts";
import type { Flushable, Flusher } from "../flow_control/flusher.ts";
import { Snapshots } from "./snapshots.ts";

/**
 * The ticks that a shard gets after it was last active. They must outlast a primary's waits for a
 * resend and for spreading its commit position.
 */
const awakeTicks = 10;

/** Where a node keeps its durable logs. */
export interface LogStorage {
  readonly store: Store;
  readonly shared: SharedJournal;
}

/** The dependencies of {@linkcode Replicator}. */
export interface ReplicatorDependencies
  extends ReadSettings, Pick<ShardOwner, "diskShortage" | "isDiskShort" | "recovery"> {
  readonly host: Host;
  readonly self: string;
  readonly name: string;
  readonly shards: number;
  /** Undefined for a memory-only log. */
  readonly storage: LogStorage | undefined;
  readonly channel: Channel;
  readonly flusher: Flusher;
  readonly sampler: CommitSampler;
  readonly budgets: EntryBudgets;
  readonly windows: CopyWindows;
  /** True if entries may be sent to a node now. */
  readonly canSend: (node: string) => boolean;
  /** Returns the options of a host's code that affect reads, if they are known. */
  readonly readOptionsOf: (node: string) => string | undefined;
  /** Schedules a placement step for one shard, or for all. */
  planLater(shard?: Shard): void;
  /** Asks for a move to a host with newer code. Returns false if there is none. */
  requestNewerHost(shard: Shard): boolean;
}

/** Stores, ships and applies the entries of all shards of a log. */
export class Replicator implements ShardOwner, Flushable, AsyncDisposable {
  readonly host: Host;
  readonly self: string;
  readonly name: string;
  readonly isDurable: boolean;
  readonly budgets: EntryBudgets;
  readonly windows: CopyWindows;
  readonly shards: readonly Shard[];
  readonly snapshots: Snapshots;
  readonly reads: LocalReads;
  /** The options of this node's code that affect reads. */
  readOptions = "";
  readonly #dependencies: ReplicatorDependencies;
  readonly #log: RateLimitedLogger;
  readonly #stopped = new AbortController();
  /** Mirrors `#stopped.signal.aborted`, which is too slow to read for each message. */
  #isStopped = false;
  /** Signalled when a write to the journal has ended. */
  readonly #writeEnded = new Condition();
  /** The number of writes in flight, by shard. */
  readonly #writesInFlight: number[];
  /** By shard: the ticks left until it sleeps. See `awakeTicks`. */
  readonly #ticksLeft: number[];
  /** True if all shards sleep. */
  #isAsleep = false;
  /** True during `attach`. Nothing is flushed then, since the journal takes no writes yet. */
  #isAttaching = false;
  /** The shards for the next flush, each once. */
  #dirty: Shard[] = [];
  readonly #isDirty: boolean[];
  /** The shards of the flush in progress. */
  #collected: readonly Shard[] = [];
  /**
   * The messages of the next flush. An array is cheaper than a map here, as a log has few hosts.
   */
  #outbox: { readonly node: string; readonly messages: ShardMessage[] }[] = [];
  /** The name of this generation in messages. */
  #route = "";
  /** Undefined for a memory-only log, and before `open`. */
  #disk: LogDisk | undefined;
  #runningCheckpoint: Promise<void> | undefined;
  #checkpointProblem: string | undefined;
  /** Why this node has stopped hosting the log for good. */
  #failure: string | undefined;
  /** The error for appends while there is a `problem`. */
  #refusal: MycnetError | undefined;

  constructor(dependencies: ReplicatorDependencies) {
    this.#dependencies = dependencies;
    this.host = dependencies.host;
    this.self = dependencies.self;
    this.name = dependencies.name;
    this.isDurable = dependencies.storage !== undefined;
    this.budgets = dependencies.budgets;
    this.windows = dependencies.windows;
    this.#log = new RateLimitedLogger(dependencies.host);
    this.shards = Array.from(
      { length: dependencies.shards },
      (_, number) => new Shard(this, number),
    );
    this.#writesInFlight = this.shards.map(() => 0);
    this.#ticksLeft = this.shards.map(() => 0);
    this.#isDirty = this.shards.map(() => false);
    this.snapshots = new Snapshots(this);
    const queue = (node: string, messages: readonly ShardMessage[]): void =>
      dependencies.channel.queueBatch(node, this.#route, messages);
    this.reads = new LocalReads({ ...dependencies, shards: this.shards, queue });
  }

  /** Why this node cannot take part in the log for now, if it cannot. */
  get problem(): string | undefined {
    return this.#failure ?? this.#disk?.problem ?? this.#checkpointProblem;
  }

  /** True while the disk takes no new entries, but nothing has failed for good. */
  get isWaitingForRoom(): boolean {
    return this.problem !== undefined && !this.#isStopped;
  }

  /** True if no shard has been active for a while. */
  get isAsleep(): boolean {
    return this.#isAsleep;
  }

  /** Returns true if the disk has been slow since the last call. */
  takeSlowness(): boolean {
    return this.#disk?.takeSlowness() ?? false;
  }

  /**
   * Reads the journal, up to any damage.
   * @throws as {@linkcode LogDisk.open}; `invalid_argument` if it was stored with more shards.
   */
  async open(generation: number, isResharded: boolean): Promise<void> {
    this.#route = generationName(this.name, generation);
    await this.#openDisk(generation, isResharded);
    for (const shard of this.shards) shard.loadRecord();
    // An earlier process may have granted read leases for these copies.
    if (this.shards.some((it) => it.copy.id !== 0)) this.reads.leases.recall(this.host.now());
  }

  /** Connects each shard to its state, after {@linkcode open}. After a failure, call it again. */
  async attach(states: readonly ShardState[]): Promise<void> {
    this.#isAttaching = true;
    for (const shard of this.shards) {
      if (shard.state !== undefined) continue; // An earlier call has attached it.
      this.#attach(shard, states[shard.number]);
      if (shard.isDelayed) await this.applyDelayed(shard);
      if (this.#disk?.damage !== undefined) shard.markOutOfSync();
    }
    this.#disk?.start();
    this.#isAttaching = false;
    for (const shard of this.shards) this.flushLater(shard);
  }

  /**
   * Resolves once a shard's state has applied the entries that it has delayed. @throws `closed`.
   */
  async applyDelayed(shard: Shard): Promise<void> {
    while (shard.isDelayed) {
      await orAborted(shard.afterDelay(), this.#stopped.signal);
      this.#applyCommitted(shard);
      this.#stopped.signal.throwIfAborted();
    }
  }

  /** Writes the journal in the cluster's format from now on. */
  useFormat(format: number): void {
    this.#disk?.useFormat(format).catch((error) =>
      this.#fail("its journal cannot be written", error)
    );
  }

  recovery(): number {
    return this.#dependencies.recovery();
  }

  refusal(): MycnetError | undefined {
    return this.#refusal;
  }

  planLater(shard?: Shard): void {
    this.#dependencies.planLater(shard);
  }

  requestNewerHost(shard: Shard): boolean {
    return this.#dependencies.requestNewerHost(shard);
  }

  diskShortage(shard: Shard): string | undefined {
    return this.#dependencies.diskShortage(shard);
  }

  isDiskShort(node: string): boolean {
    return this.#dependencies.isDiskShort(node);
  }

  flushLater(shard: Shard): void {
    this.#wake(shard);
    this.#addDirtyAndScheduleFlush(shard);
  }

  confirmPrimary(shard: Shard): Promise<void> | undefined {
    const term = shard.term!;
    // If the read protocol refuses, as while the members change, a commit confirms the term.
    const orCommit = (isCurrent: boolean) => isCurrent ? undefined : term.committed();
    const confirming = this.reads.confirm(shard);
    return confirming instanceof Promise ? confirming.then(orCommit) : orCommit(confirming);
  }

  hasWaitingReads(shard: Shard): boolean {
    return this.reads.isAwaited(shard);
  }

  send(node: string, message: ShardMessage): void {
    this.#queue(node, message);
    this.#dependencies.flusher.flushSoon(this);
  }

  sendChunk(node: string, message: ShardMessage): void {
    this.#dependencies.channel.sendChunk(node, this.#route, message);
  }

  async written(shard: Shard): Promise<void> {
    this.flushLater(shard);
    const isWritten = () => !shard.copy.hasWrite && this.#writesInFlight[shard.number] === 0;
    if (this.isDurable) await this.#writeEnded.until(isWritten, this.#stopped.signal);
  }

  /** Handles a message from another host. */
  receive(node: string, shard: Shard, message: ShardMessage): void {
    if (this.#isStopped) return;
    // The messages of read leases ask and answer whether a copy is current. They wake no shard.
    if (message.kind === "vouch") return this.reads.handleQuestion(node, message);
    if (message.kind === "vouched") return this.reads.handleAnswer(node, message);
    this.#wake(shard);
    switch (message.kind) {
      case "append": {
        if (message.epoch > shard.copy.epoch) shard.resign(`"${node}" took over`);
        const reject = shard.copy.handleAppend(message);
        if (reject !== undefined) this.#queue(node, reject);
        else shard.primaryNode = node;
        return this.flushLater(shard);
      }
      case "ack": {
        shard.catchUp.handleAck(node, message.matched);
        const needsStep = shard.leader?.handleAck(node, message);
        if (needsStep) this.planLater(shard);
        this.#applyCommitted(shard);
        if (shard.leader?.hasAppends) this.flushLater(shard);
        return;
      }
      case "commit":
        shard.copy.handleCommit(message);
        return this.#applyCommitted(shard);
      case "reject":
        shard.catchUp.handleLoss(node);
        this.#handleReject(shard, node, message);
        return this.flushLater(shard);
      case "snapshot":
        void this.snapshots.handleSnapshot(shard, node, message);
        return;
      case "loaded":
        return this.snapshots.handleLoaded(node, message);
      default:
        return this.flushLater(shard);
    }
  }

  /** Sends again what a lost link to the node may have dropped. */
  resend(node: string): void {
    this.snapshots.cancel(node);
    for (const shard of this.shards) {
      shard.catchUp.handleLoss(node);
      if (shard.leader?.progressOf(node) === undefined || shard.snapshots.has(node)) continue;
      shard.leader.resend(node);
      this.flushLater(shard);
    }
  }

  /** Repeats lost messages, and looks after the disk. */
  tick(): void {
    if (!this.#isAsleep) this.#tickShards();
    this.#dependencies.sampler.tick();
    this.#disk?.tick();
    this.#updateRefusal();
    this.#checkpointIfDue();
  }

  /** The first half of a flush: starts the dirty shards' writes, and queues their messages. */
  collect(): void {
    if (this.#isStopped || this.#isAttaching) return;
    const shards = this.#takeDirty();
    this.#collected = shards;
    try {
      for (const shard of shards) shard.term?.appendReserved();
    } catch (error) {
      return this.#fail("the state of a shard could not encode an entry", error);
    }
    if (this.#disk !== undefined) this.#write(this.#disk, shards);
    for (const shard of shards) {
      if (this.#disk === undefined) shard.copy.skipWrites();
      this.#queueAppends(shard);
      this.#queueAck(shard);
    }
    this.#passOutboxToChannel();
  }

  /** The second half of a flush: applies what the collected shards have committed. */
  apply(): void {
    for (const shard of this.#collected) this.#applyCommitted(shard);
  }

  /** Ends all terms. The checkpoint only shortens the next start: the journal has everything. */
  async [Symbol.asyncDispose](): Promise<void> {
    this.#stop("this node stopped hosting it");
    await this.#runningCheckpoint;
    if (this.#disk !== undefined && this.problem === undefined) {
      await Promise.allSettled(this.shards.map((it) => it.checkpoint()));
    }
    await Promise.all(this.shards.map((it) => it.idle()));
    await this.#disk?.[Symbol.asyncDispose]();
  }

  async #openDisk(generation: number, isResharded: boolean): Promise<void> {
    const { host, storage, name, shards, flusher } = this.#dependencies;
    if (storage === undefined) return;
    const contents: DiskContents = {
      shards,
      replay: (write) => {
        if (write.shard < shards) return this.shards[write.shard].copy.replay(write);
        const message = `"${name}" is defined with ${shards} shards, but was stored with more`;
        throw new MycnetError("invalid_argument", message, {
          remedy: "Restore the previous value of shards. `mycnet sessions reshard` changes it.",
        });
      },
      summary: () => this.shards.values().map((it) => it.copy.summary(it.applied)),
      checkpoint: () => checkpointAll(host, this.shards, this.#stopped.signal),
      written: () => flusher.handleWritten(),
    };
    await convertOwnJournal({ ...storage, host }, journalName(name, generation, isResharded));
    this.#disk = await LogDisk.open({
      ...storage,
      host,
      log: name,
      generation,
      isResharded,
      contents,
    });
  }

  #attach(shard: Shard, state: ReadableState): void {
    const { readOptionsOf } = this.#dependencies;
    shard.attach(state);
    this.readOptions = state.readOptions ?? "";
    state.connect?.({
      shard: shard.number,
      get id() {
        return shard.copy.id;
      },
      get lineage() {
        return shard.copy.lineage;
      },
      get primaryOptions() {
        return shard.record && readOptionsOf(shard.record.members[0].node);
      },
      confirm: (matters) => this.reads.confirm(shard, matters),
      isCurrent: (matters) => this.reads.isCurrent(shard, matters),
      pace: () => this.reads.pace(),
    });
    const isDamaged = this.#disk?.damage !== undefined;
    // Entries that the only member has stored are committed, although it has not noted that yet.
    if (isDamaged && shard.record?.members.length === 1) shard.copy.commitTo(shard.copy.log.last);
    this.#applyCommitted(shard);
  }

  #wake(shard: Shard): void {
    this.#ticksLeft[shard.number] = awakeTicks;
    this.#isAsleep = false;
  }

  #addDirtyAndScheduleFlush(shard: Shard): void {
    const { flusher } = this.#dependencies;
    this.#addDirty(shard);
    // New entries must wait for the next fdatasync anyway, so they gather until this one is done.
    if (this.#disk?.isBusy) flusher.flushAfterWrite(this);
    else flusher.flushSoon(this);
  }

  #addDirty(shard: Shard): void {
    if (this.#isDirty[shard.number]) return;
    this.#isDirty[shard.number] = true;
    this.#dirty.push(shard);
  }

  #takeDirty(): readonly Shard[] {
    const shards = this.#dirty;
    this.#dirty = [];
    for (const shard of shards) this.#isDirty[shard.number] = false;
    return shards;
  }

  #tickShards(): void {
    this.#isAsleep = true;
    for (let number = 0; number < this.shards.length; number++) {
      if (this.#ticksLeft[number] === 0) continue;
      this.#ticksLeft[number]--;
      this.#isAsleep = false;
      const shard = this.shards[number];
      const { leader, copy } = shard;
      // A leader may hold commits back for a learner. If the tick ends that, a flush commits them.
      const wasPaced = leader?.isPaced;
      (leader ?? copy).handleTick();
      if (copy.hasWrite || leader?.hasAppends || wasPaced) this.flushLater(shard);
    }
    // Shards that wait for a stalled disk write must still send their messages.
    if (this.#dirty.length > 0) this.#dependencies.flusher.flushSoon(this);
  }

  /** Adds a message to the next flush. It is a field, so that it can be passed as a callback. */
  readonly #queue = (node: string, message: ShardMessage): void => {
    const queued = this.#outbox.find((it) => it.node === node);
    if (queued === undefined) this.#outbox.push({ node, messages: [message] });
    else queued.messages.push(message);
  };

  /** On a primary, queues the entries that its followers can take now. */
  #queueAppends(shard: Shard): void {
    const { canSend, sampler } = this.#dependencies;
    shard.term?.seal();
    sampler.handleSending(shard);
    shard.leader?.takeAppends(canSend, this.#queue, shard.catchUp.admit);
    shard.catchUp.releaseUnused();
  }

  /** On a follower, queues the acknowledgement for its primary, if one is due. */
  #queueAck(shard: Shard): void {
    // The acknowledgement may make a learner the primary, so it applies its backlog first.
    if (shard.isCatchingUp) this.#applyCommitted(shard);
    // Withholding the acknowledgement slows the primary down until this state has caught up.
    if (shard.isBacklogged) return;
    const ack = shard.copy.takeAck();
    if (ack !== undefined) this.#queue(shard.primaryNode!, ack);
  }

  #passOutboxToChannel(): void {
    if (this.#outbox.length === 0) return;
    const { channel } = this.#dependencies;
    const outbox = this.#outbox;
    this.#outbox = [];
    for (const { node, messages } of outbox) channel.queueBatch(node, this.#route, messages);
  }

  /** Passes the shards' pending writes to the disk. Those that find no room stay dirty. */
  #write(disk: LogDisk, shards: readonly Shard[]): void {
    const writes: CopyWrite[] = [];
    let { room } = disk;
    for (const shard of shards) {
      if (room > 0 && shard.copy.hasWrite) {
        const write = shard.copy.takeWrite();
        room -= copyWriteBytes(write);
        writes.push(write);
        this.#writesInFlight[shard.number]++;
      }
      if (shard.copy.hasWrite) this.#addDirty(shard);
    }
    if (this.#dirty.length > 0) this.#dependencies.flusher.flushAfterWrite(this);
    if (writes.length === 0) return;
    disk.write(writes).then(() => this.#handleWritten(writes), (error) => {
      this.#fail("its journal cannot be written", error);
    });
  }

  #handleWritten(writes: readonly CopyWrite[]): void {
    for (const { shard } of writes) {
      this.#writesInFlight[shard]--;
      this.shards[shard].copy.handleWritten();
      this.#wake(this.shards[shard]);
      this.#addDirty(this.shards[shard]);
    }
    this.#dependencies.flusher.flushSoon(this);
    this.#writeEnded.changed();
    this.#updateRefusal();
    // A failed checkpoint is retried at ticks, not after every write.
    if (this.#checkpointProblem === undefined) this.#checkpointIfDue();
  }

  #applyCommitted(shard: Shard): void {
    if (this.#isStopped) return;
    this.#dependencies.sampler.handleProgress(shard);
    try {
      shard.advance();
    } catch (error) {
      return this.#fail(`the state of shard ${shard.number} threw`, error);
    }
    this.reads.handleProgress(shard);
  }

  #handleReject(shard: Shard, node: string, reject: ShardReject): void {
    const outcome = shard.leader?.handleReject(node, reject);
    if (outcome === "deposed") {
      shard.seenEpoch = Math.max(shard.seenEpoch, reject.epoch);
      shard.resign(`"${node}" follows the primary of epoch ${reject.epoch}`);
    } else if (outcome === "behind") {
      this.host.log.warn("This node's copy of a shard lacks committed entries, and is replaced.", {
        log: this.name,
        shard: shard.number,
        node,
      });
      shard.discard().catch(() => {}); // The next snapshot clears the state again.
    }
    this.planLater(shard);
  }

  /** Sets or clears `#refusal` when a problem has begun or ended. */
  #updateRefusal(): void {
    const { problem } = this;
    const hasProblem = problem !== undefined;
    // The refusal keeps the text of the first problem, even if another follows.
    const hadProblem = this.#refusal !== undefined;
    if (hasProblem === hadProblem) return;
    this.#refusal = problem === undefined ? undefined : new MycnetError(
      "unavailable",
      `node "${this.self}" cannot store changes of "${this.name}": ${problem}`,
      { remedy: "Free disk space on that node, or host it on more nodes. Nothing was changed." },
    );
    this.planLater();
  }

  #checkpointIfDue(): void {
    const disk = this.#disk;
    if (!disk?.wantsCheckpoint || this.#runningCheckpoint || this.#isStopped) return;
    this.#runningCheckpoint = disk.compact().then(() => {
      this.#checkpointProblem = undefined;
    }, (error) => {
      if (error === this.#stopped.signal.reason) return;
      this.#checkpointProblem = `its state cannot be stored: ${textOf(error)}`;
      const fields = { log: this.name, ...errorFields(error) };
      this.#log.say("error", "Could not store a checkpoint of the shards; retrying.", fields);
    }).finally(() => this.#runningCheckpoint = undefined);
  }

  /** Stops hosting the log on this node for good. */
  #fail(what: string, error: unknown): void {
    if (this.#isStopped) return;
    this.#failure = `${what} (${textOf(error)}); fix the cause and restart the node`;
    this.host.log.error("This node has stopped hosting a replication log.", {
      log: this.name,
      reason: what,
      ...errorFields(error),
    });
    this.#stop(what);
    // This log makes no more checkpoints, and must not hold up the journal of the other logs.
    this.#disk?.[Symbol.asyncDispose]().catch(() => {});
    this.planLater();
  }

  #stop(reason: string): void {
    this.#isStopped = true;
    this.#stopped.abort(new MycnetError("closed", reason));
    this.reads[Symbol.dispose]();
    for (const shard of this.shards) {
      shard.resign(reason);
      shard.releaseBudgets();
    }
  }
}
