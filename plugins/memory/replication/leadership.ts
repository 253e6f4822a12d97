/**
 * A replica's role as the primary, for one epoch.
 *
 * Each checkpoint goes to every feed: the backup, and any node that is becoming the backup. It is
 * released when each feed has acknowledged it or is known not to be the record's backup. A failed
 * feed therefore blocks all output until the record is changed, or shows that this node is no
 * longer the primary.
 *
 * One backup stays in the record after its feed has ended: that of a region with `saveOnStop`, if its
 * node is stopping. Its file can then resume until the region answers without it, which the region
 * announces with `dropSavedBackup`.
 *
 * A node becomes the backup in four steps: it prepares a replica, is filled, acknowledges one later
 * checkpoint, and is written into the record. The previous backup stays until then. A replica that
 * needs more than its bytes to take over also rehearses that, before the last step.
 */
import type { NodeDescription } from "@mycnet/protocols/identity";
import {
  pageBytes,
  pageLimits,
  promoteBackup,
  type ReplicaName,
  withBackup,
} from "@mycnet/protocols/pages";
import {
  abortSafely,
  backOff,
  codeOf,
  Condition,
  errorFields,
  memoryChanged,
  type MemoryEvent,
  MycnetError,
  type PageChannel,
  type Primary,
  type PrimaryStatus,
  raceTimeout,
  type Replica,
  textOf,
} from "../../../core/mod.ts";
import { CheckpointMeter } from "./meter.ts";
import { BackupSearch } from "./backup_search.ts";
import { answerMs, type CopyProgress, type Replacement } from "./control_messages.ts";
import type { ReplicationDependencies } from "./dependencies.ts";
import { type MemoryRecord, replicaName } from "./records.ts";

/** The backoff between searches for a backup. */
const searches = { initial: 250, cap: 5000, least: 0.5 };
/** The backoff between attempts to move a backup off the primary's machine or rack. */
const separations = { initial: 5000, cap: 30_000, least: 0.5 };
/** The time that standbys get to ask for an idle memory after a takeover, in ms. */
const standbyRequestMs = 250;
/** The loss of a backup is planned if it asked for a replacement within this time, in ms. */
const noticeMs = 10_000;
/**
 * How far released checkpoints may run ahead of a replica that is being filled, in bytes. Beyond that
 * they wait for it, so that the copy ends at any write rate.
 */
const maxLeadBytes = 256 * 1024;
/** A copy that gets up to this much further than the failed ones may only have started sooner. */
const luckFactor = 2;
/** How often a replica is told that its bytes are being read for a copy, in ms. */
const accessMs = 10;

export interface LeadershipSetup {
  /** The record that names this replica as the primary. */
  readonly record: MemoryRecord;
  readonly replica: Replica;
  /** The number of the last checkpoint before this epoch. */
  readonly checkpoint: number;
  /** The node that is asked first to be the backup. */
  readonly favourite?: string | undefined;
  /** The node that is asked last, because it has just failed. */
  readonly suspect?: string | undefined;
  /** Called when the record names another primary or is gone, before the backup can notice. */
  deposed(record: MemoryRecord | undefined): void;
}

interface Feed extends ReplicaName {
  readonly holder: NodeDescription;
  readonly channel: PageChannel;
  /**
   * Resolves once the channel has ended and no longer blocks output, or the leadership has ended.
   */
  readonly dropped: Promise<void>;
  /** The acknowledgement of the latest checkpoint. */
  acknowledged?: Promise<void>;
  /** True from the first attempt to write this feed into the record. */
  mayBeNamed: boolean;
  /** True until it has every page. It cannot be named before, so output need not wait for it. */
  isFilling: boolean;
  /** The size of the unacknowledged checkpoints that did not wait for it. */
  leadBytes: number;
  /** When its node last asked for a replacement. */
  noticeAtMs?: number;
  /** True if its replica can prove that it could take over. */
  rehearses?: boolean;
}

/** The id of the channel that feeds a replica in an epoch. */
export const channelId = (replica: string, epoch: number) => `${replica}.${epoch}`;

/** Sends checkpoints, awaits their acks, and keeps a backup. */
export class Leadership implements Primary {
  readonly epoch: number;
  readonly search: BackupSearch;
  readonly #dependencies: ReplicationDependencies;
  readonly #setup: LeadershipSetup;
  readonly #name: string;
  readonly #id: string;
  readonly #over = new AbortController();
  readonly #state = new Condition();
  readonly #meter: CheckpointMeter;
  readonly #feeds = new Set<Feed>();
  /** The copies that failed since the last complete one, and their best progress, by node. */
  readonly #failedCopies = new Map<string, { count: number; filled: number }>();
  #record: MemoryRecord;
  #backup: Feed | undefined;
  /** The node that a program, an operator or a handover has asked for. It may share this machine. */
  #chosenBackup: string | undefined;
  #number: number;
  readonly #firstNumber: number;
  /** Resolves when the latest checkpoint, and so every earlier one, is released. */
  #released: Promise<unknown> = Promise.resolve();
  #writing: Promise<unknown> = Promise.resolve();
  #problem: string | undefined;
  /** The search for a node to replace a backup that departs. */
  #replacing: Promise<void> | undefined;
  #replacementProblem: string | undefined;
  #isAloneByPlan = false;
  #forgettingLoad: Promise<void> | undefined;
  #isRecruiting = false;
  #isLeaving = false;
  #isGrowing = false;
  #rehearsals = 0;

  constructor(dependencies: ReplicationDependencies, setup: LeadershipSetup) {
    this.#dependencies = dependencies;
    this.#setup = setup;
    this.#record = setup.record;
    this.epoch = setup.record.epoch;
    this.#name = setup.record.name;
    this.#id = setup.record.primary.id;
    this.#number = setup.checkpoint;
    this.#firstNumber = setup.checkpoint;
    this.search = new BackupSearch(dependencies, () => this.#record, this.signal);
    this.search.favourite = setup.favourite;
    this.search.suspect = setup.suspect;
    this.#chosenBackup = setup.favourite;
    this.#meter = new CheckpointMeter(dependencies.host);
  }

  get backup(): string | undefined {
    return this.#backup?.node;
  }

  get signal(): AbortSignal {
    return this.#over.signal;
  }

  get full(): boolean {
    return this.#rehearsals > 0 || this.#isLagging;
  }

  get #isLagging(): boolean {
    return this.#feeds.values().some(({ channel }) => channel.full);
  }

  /** The record as the store last confirmed it. */
  get record(): MemoryRecord {
    return this.#record;
  }

  /** The number of the latest checkpoint. */
  get number(): number {
    return this.#number;
  }

  /** The checkpoints of this term. Their numbers go on from those of the previous primary. */
  get checkpointsTaken(): number {
    return this.#number - this.#firstNumber;
  }

  /** False as soon as the backup is lost, though the record still names it. */
  get isBacked(): boolean {
    return this.#backup?.channel.signal.aborted === false;
  }

  /** True if there is a backup, and it is in a datacenter that the configuration allows. */
  get hasRequiredBackup(): boolean {
    return this.#backup !== undefined && this.search.misplaced(this.#backup.holder) === undefined;
  }

  /** True while a node is being made the backup. */
  get isRecruiting(): boolean {
    return this.#isRecruiting;
  }

  /** The progress of the copy to a new backup, while there is one. */
  get copy(): CopyProgress | undefined {
    const feed = this.#feeds.values().find((it) =>
      it !== this.#backup && !it.channel.signal.aborted
    );
    if (feed === undefined) return undefined;
    const { filled } = feed.channel.status();
    const failed = this.#failedCopies.get(feed.node);
    const isFailing = failed !== undefined && failed.count > 1 &&
      filled <= luckFactor * failed.filled;
    return { node: feed.node, filled, isFailing };
  }

  /** True from the planned stop of a backup until the next one is in sync. */
  get isAloneByPlan(): boolean {
    return this.#isAloneByPlan && this.#backup === undefined;
  }

  /** True during a handover. */
  get isLeaving(): boolean {
    return this.#isLeaving;
  }

  /** True during {@linkcode grow}. The memory must have no writer meanwhile. */
  get isGrowing(): boolean {
    return this.#isGrowing;
  }

  /** Makes the replica the primary, and keeps a backup from then on. */
  async begin(): Promise<void> {
    const { record: { backup }, replica } = this.#setup;
    // The previous primary, which has the same bytes.
    if (backup !== undefined) {
      try {
        this.#backup = await this.#feed(backup, true);
      } catch {
        await this.#write((record) => withBackup(record, this.#id, undefined));
      }
    }
    this.signal.throwIfAborted();
    await replica.lead(this);
    // Both end with the signal.
    this.#maintainBackup().catch(() => {});
    this.#separateBackup().catch(() => {});
    if (this.#record.version < this.#dependencies.records.recovery) void this.verify();
  }

  async checkpoint(pages: readonly number[], attachment?: Uint8Array): Promise<number> {
    this.signal.throwIfAborted();
    if (this.#isLeaving) {
      throw new MycnetError("unavailable", `"${this.#name}" is being handed over`);
    }
    if (this.#isLagging) {
      throw new MycnetError("overloaded", `the backup of "${this.#name}" is lagging`);
    }
    if ((attachment?.length ?? 0) > pageLimits.attachmentBytes) {
      throw new MycnetError("too_large", "attachment: exceeds the limit of 256 MiB");
    }
    const number = ++this.#number;
    using _waiting = this.#meter.taken();
    const size = Math.max(1, pages.length) * pageBytes + (attachment?.length ?? 0);
    const held = [...this.#feeds].map((feed) => {
      const { bytes } = this.#setup.replica;
      feed.acknowledged = feed.channel.checkpoint(number, bytes, pages, attachment);
      if (!feed.isFilling || feed.leadBytes + size > maxLeadBytes) {
        return feed.acknowledged.catch((error) => this.#without(feed, error));
      }
      feed.leadBytes += size;
      feed.acknowledged.then(() => feed.leadBytes -= size, () => {});
    });
    this.#released = Promise.all([this.#released, ...held]).then(() => {});
    this.#state.changed();
    await this.#released;
    this.#dependencies.host.mark?.("memory.checkpointReleased");
    return number;
  }

  paused(ms: number): void {
    this.#meter.paused(ms);
  }

  async backed(required: boolean | (() => boolean) = false): Promise<string | undefined> {
    const isRequired = typeof required === "function" ? required : () => required;
    const isSettled = () => this.hasRequiredBackup || !isRequired() && this.#problem !== undefined;
    while (!isSettled()) await this.#state.until(isSettled, this.signal);
    return this.backup;
  }

  /** Waits until there is a backup, or the search for one has failed. */
  async secured(): Promise<void> {
    this.#setup.replica.checkpointWanted?.(); // The backup may have gone a moment ago.
    await this.#released;
    const isHopeless = () => this.#problem !== undefined && !this.#isRecruiting;
    await this.#state.until(() => this.isBacked || isHopeless(), this.signal);
  }

  async moveBackup(node: string): Promise<void> {
    this.#chosenBackup = node;
    await this.#recruit(node, () => this.backup !== node);
  }

  /** False if a standby, as the backup, would be more likely to be lost with this node. */
  suitsAsBackup(standby: string): boolean {
    if (this.search.isFleeting(standby) && this.backup === undefined) return false;
    return !this.search.isFurther(this.backup, standby);
  }

  /** Makes a node the backup, until a better one is found. */
  async recruitBackup(node: string): Promise<void> {
    await this.#recruit(node, () => this.backup !== node);
  }

  /** Replaces the replica of a node that departs. Reports the progress if that takes long. */
  async replace(node: string, id: string): Promise<Replacement> {
    const { host } = this.#dependencies;
    const feed = this.#feeds.values().find((it) => it.node === node && it.id === id);
    if (feed === undefined) return {};
    feed.noticeAtMs = host.now();
    if (!feed.mayBeNamed) feed.channel[Symbol.dispose](); // No use in completing this copy.
    if (feed !== this.#backup) return {};
    this.search.noteDeparture(node);
    this.#replacing ??= this.#replace(feed).finally(() => this.#replacing = undefined);
    await raceTimeout(host, answerMs, this.#replacing, () => {});
    const { copy } = this;
    if (copy !== undefined) return { copy };
    return this.#replacementProblem === undefined ? {} : { problem: this.#replacementProblem };
  }

  /**
   * Enlarges both replicas, and then the record, so that no named replica is ever smaller than its
   * record says. A backup that fails or departs is dropped.
   * @throws `overloaded`, and changes nothing, if a backup that stays has no room.
   */
  async grow(bytes: number, enlargeReplica: () => Promise<void>): Promise<void> {
    this.#isGrowing = true;
    try {
      // A copy in progress has the old size, and may take long.
      for (const feed of this.#feeds) if (!feed.mayBeNamed) feed.channel[Symbol.dispose]();
      await this.#state.until(() => !this.#isRecruiting, this.signal);
      await this.#released;
      await this.#growBackup(bytes);
      await this.dropSavedBackup();
      await enlargeReplica();
      await this.#write((record) => record.bytes < bytes ? { ...record, bytes } : undefined);
      this.signal.throwIfAborted();
      this.#dependencies.host.log.info("Memory has grown.", { memory: this.#name, bytes });
    } finally {
      this.#isGrowing = false;
      this.#problem = undefined; // Commits wait for a search with the new size.
      this.#state.changed();
    }
  }

  async #growBackup(bytes: number): Promise<void> {
    const feed = this.#backup;
    if (feed === undefined) return;
    const { ask, host } = this.#dependencies;
    try {
      const request = { do: "grow", name: this.#name, id: feed.id, bytes } as const;
      await ask(feed.node, request, feed.channel.signal);
    } catch (error) {
      if (codeOf(error) === "overloaded" && !this.#isDeparting(feed)) throw error;
      host.log.warn("The backup of a memory cannot grow.", {
        memory: this.#name,
        reason: textOf(error),
      });
      // The record comes first, or the backup would take over when its channel ends.
      await this.#write((record) => withBackup(record, this.#id, undefined));
      feed.channel[Symbol.dispose]();
      await feed.dropped;
    }
  }

  async setSaveOnStop(saveOnStop: boolean): Promise<void> {
    await this.#write((it) => it.saveOnStop === saveOnStop ? undefined : { ...it, saveOnStop });
    this.signal.throwIfAborted();
  }

  /** Records that a program has committed since the region was loaded. Never rejects. */
  forgetLoad(): Promise<void> {
    return this.#forgettingLoad ??= this.#write((it) =>
      it.isLoaded ? { ...it, isLoaded: undefined } : undefined
    );
  }

  /**
   * Removes a stopped backup from the record. Call it before any output that no backup has seen.
   * @throws the reason of {@linkcode signal}, as when that backup has resumed first.
   */
  async dropSavedBackup(): Promise<void> {
    const isStopped = ({ backup }: MemoryRecord) =>
      backup !== undefined && !this.#feeds.values().some((it) => it.id === backup.id);
    if (!isStopped(this.#record)) return;
    await this.#write((it) => isStopped(it) ? withBackup(it, this.#id, undefined) : undefined);
    this.signal.throwIfAborted();
  }

  async checkBackup(): Promise<void> {
    if (this.#backup?.rehearses) await this.#rehearse(this.#backup);
  }

  async handOver(): Promise<void> {
    this.signal.throwIfAborted();
    const { replica } = this.#setup;
    const successor = this.#backup?.id;
    const swap = replica.idle === true;
    if (successor !== undefined) {
      this.#isLeaving = true;
      await this.#released;
      await this.#write((record) => promoteBackup(record, successor, swap));
      if (this.signal.aborted) return;
      this.#isLeaving = false;
      replica.checkpointWanted?.(); // A checkpoint may have been refused meanwhile.
    }
    throw new MycnetError("unavailable", `"${this.#name}" has no backup to hand over to`);
  }

  /** Ends the leadership if the record names another primary, and repairs a restored record. */
  verify(): Promise<void> {
    return this.#write(() => undefined);
  }

  /** Applies a changed policy or configuration to the backup. */
  police(): void {
    for (const { holder, channel } of this.#feeds) {
      if (this.#dependencies.policy.refusal(holder, "hold", this.#name)) channel[Symbol.dispose]();
    }
    // The last search says nothing about the new rules, so commits wait for the next one.
    this.#problem = undefined;
    this.#state.changed();
  }

  status(): PrimaryStatus {
    const feed = [...this.#feeds].at(-1);
    return {
      checkpoint: this.#number,
      ...this.#meter.read(),
      ...(this.#problem !== undefined && { problem: this.#problem }),
      ...(feed && { channel: { node: feed.node, ...feed.channel.status() } }),
    };
  }

  /** Ends the leadership. No further checkpoint is released. */
  end(reason: MycnetError): void {
    if (this.signal.aborted) return;
    abortSafely(this.#over, reason, (error) => {
      this.#dependencies.host.log.error("Abort listener of a memory threw.", errorFields(error));
    });
    for (const { channel } of this.#feeds) channel[Symbol.dispose]();
    this.tell("memory_given_up");
  }

  /** Emits an event about this memory. */
  tell(type: MemoryEvent["type"]): void {
    const { epoch, backup } = this;
    this.#dependencies.host.emit(memoryChanged, { type, name: this.#name, epoch, backup });
  }

  /** Resolves if a checkpoint may be released although this feed did not acknowledge it. */
  async #without(feed: Feed, error: unknown): Promise<void> {
    await feed.dropped;
    if (!this.signal.aborted) return;
    const { code, message } = this.signal.reason as MycnetError;
    throw new MycnetError(code, `${message} (${textOf(error)})`);
  }

  /**
   * Changes the record, one change at a time. Resolves when the change is done or the signal has
   * aborted.
   */
  #write(change: (record: MemoryRecord) => MemoryRecord | undefined): Promise<void> {
    const isMine = (record?: MemoryRecord) =>
      record?.primary.id === this.#id && record.epoch === this.epoch;
    const { records } = this.#dependencies;
    const mend = (found: MemoryRecord) => {
      if (!isMine(found)) return undefined;
      // Renew a record from before a recovery while the backup can still confirm it.
      return change(found) ?? (found.version < records.recovery ? { ...found } : undefined);
    };
    return this.#writing = this.#writing
      .then(() => records.change(this.#record, mend, this.signal))
      .then((record) => {
        this.#record = record ?? this.#record;
        if (isMine(record) || this.signal.aborted) return;
        const fate = record ? `taken over by "${record.primary.node}"` : "removed";
        this.end(new MycnetError("lease_lost", `"${this.#name}" was ${fate}`));
        this.#setup.deposed(record);
      }, () => {});
  }

  /**
   * Returns a node's description from its handshake. @throws `permission_denied` unless it may hold
   * this memory.
   */
  async #holder(node: string): Promise<NodeDescription> {
    const { peers, policy } = this.#dependencies;
    const { peer } = await peers.connect(node, { signal: this.signal });
    const reason = policy.refusal(peer, "hold", this.#name);
    if (reason === undefined) return peer;
    throw new MycnetError("permission_denied", reason);
  }

  async #feed({ node, id }: ReplicaName, mayBeNamed: boolean): Promise<Feed> {
    const holder = await this.#holder(node);
    const channel = await this.#dependencies.exchange.connect(
      node,
      channelId(id, this.epoch),
      this.signal,
    );
    if (this.signal.aborted) channel[Symbol.dispose]();
    channel.signal.throwIfAborted();
    const dropped = new Promise((ended) => channel.signal.addEventListener("abort", ended))
      .then(() => this.#drop(feed));
    const feed: Feed = {
      node,
      id,
      holder,
      channel,
      dropped,
      mayBeNamed,
      isFilling: false,
      leadBytes: 0,
    };
    this.#feeds.add(feed);
    return feed;
  }

  async #drop(feed: Feed): Promise<void> {
    const { kind, saveOnStop } = this.#record;
    const isSaving = kind === "region" && saveOnStop && this.#isDeparting(feed);
    if (feed.mayBeNamed && !(isSaving && this.#backup === feed)) {
      await this.#write((record) =>
        record.backup?.id === feed.id ? withBackup(record, this.#id, undefined) : undefined
      );
    }
    this.#feeds.delete(feed);
    if (this.#backup !== feed || this.signal.aborted) return;
    this.#backup = undefined;
    this.search.suspect = feed.node;
    const { host } = this.#dependencies;
    this.#isAloneByPlan = this.#isDeparting(feed);
    host.log.warn("Memory lost its backup.", {
      memory: this.#name,
      reason: textOf(feed.channel.signal.reason),
    });
    this.tell("memory_alone");
    this.#state.changed();
  }

  #isDeparting(feed: Feed): boolean {
    return this.#dependencies.host.now() - (feed.noticeAtMs ?? -Infinity) < noticeMs;
  }

  async #maintainBackup(): Promise<never> {
    // A standby's copy would otherwise wait for the whole copy to some other node.
    const { replica, suspect } = this.#setup;
    if (replica.idle && suspect !== undefined && this.#backup === undefined) {
      await this.#dependencies.host.sleep(standbyRequestMs, this.signal);
    }
    for (let failures = 0;;) {
      await this.#state.until(() => !this.hasRequiredBackup, this.signal);
      const recruit = (node: string) => this.#recruit(node, () => !this.hasRequiredBackup);
      const reason = await this.search.offer(this.search.candidates(), recruit);
      if (reason === undefined || this.hasRequiredBackup) {
        failures = 0;
        continue;
      }
      this.signal.throwIfAborted();
      if (this.#problem === undefined) {
        this.#dependencies.host.log.warn("No backup node is available for a memory.", {
          memory: this.#name,
          reason,
        });
      }
      this.#problem = reason;
      this.#state.changed();
      await backOff(this.#dependencies.host, searches, failures++, this.signal);
    }
  }

  /** Moves a backup that is fleeting, or on this machine or rack, once a better node takes it. */
  async #separateBackup(): Promise<never> {
    const { search, backup } = this;
    if (backup !== undefined && search.mustOfferFirst(backup)) await search.offer([backup]);
    const isTooClose = () =>
      (search.sharesMachine(this.backup) || search.sharesRack(this.backup) ||
        search.isFleeting(this.backup)) &&
      this.backup !== this.#chosenBackup && !this.#isLeaving;
    for (let failures = 0;;) {
      await this.#state.until(isTooClose, this.signal);
      await backOff(this.#dependencies.host, separations, failures, this.signal);
      // A node's machine is known only once the offer has made a link.
      const mayBeFurther = (node: string) =>
        search.isFurther(node, this.backup) ||
        search.sharesMachine(this.backup) && !search.sharesMachine(node);
      const nodes = search.candidates().filter(mayBeFurther);
      await search.offer(nodes, async (node) => {
        if (search.isFurther(node, this.backup)) return await this.#recruit(node, isTooClose);
        throw new MycnetError("unavailable", "it may be on the primary's machine");
      });
      failures = isTooClose() ? failures + 1 : 0;
    }
  }

  async #replace(feed: Feed): Promise<void> {
    const nodes = this.search.candidates().filter((it) => it !== feed.node);
    const recruit = (node: string) => this.#recruit(node, () => this.#backup === feed);
    this.#replacementProblem = await this.search.offer(nodes, recruit);
  }

  /** Makes a node the backup, if that is still wanted after any other recruitment has ended. */
  async #recruit(node: string, isWanted: () => boolean): Promise<void> {
    const isFree = () => !this.#isRecruiting && !this.#isGrowing;
    while (!isFree()) await this.#state.until(isFree, this.signal);
    if (!isWanted()) return;
    const { host, ask } = this.#dependencies;
    const id = host.id();
    let spare: Feed | undefined;
    this.#isRecruiting = true;
    try {
      const holder = await this.#holder(node);
      const reason = this.search.misplaced(holder) ??
        (node === this.#chosenBackup ? undefined : this.search.tooFleeting(node));
      if (reason !== undefined) throw new MycnetError("invalid_argument", reason);
      const request = { do: "prepare", name: this.#name, id, epoch: this.epoch } as const;
      const rehearses = await ask(node, request, this.signal) === true;
      const feed = spare = await this.#feed({ node, id }, false);
      if (this.#isGrowing) throw new MycnetError("unavailable", "the memory is growing");
      feed.rehearses = rehearses;
      await this.#fill(feed);
      if (rehearses) await this.#rehearse(feed);
      feed.channel.signal.throwIfAborted();
      feed.mayBeNamed = true;
      host.mark?.("memory.backupProposed");
      await this.#write((record) => withBackup(record, this.#id, replicaName(holder, id)));
      this.signal.throwIfAborted();
      [spare, this.#backup, this.#problem] = [this.#backup, feed, undefined];
      host.log.info("Memory has a new backup.", { memory: this.#name, backup: node });
      this.#failedCopies.clear();
      this.tell("memory_backed");
    } catch (error) {
      if (spare !== undefined) this.#noteFailedCopy(spare);
      throw error;
    } finally {
      spare?.channel[Symbol.dispose]();
      this.#isRecruiting = false;
      this.#state.changed();
    }
  }

  async #rehearse(feed: Feed): Promise<void> {
    const ask = (step: "settle" | "rehearse") =>
      this.#dependencies.ask(
        feed.node,
        { do: step, name: this.#name, id: feed.id },
        feed.channel.signal,
      );
    let isSettled = false;
    while (!isSettled) isSettled = await ask("settle") === true;
    this.#rehearsals++;
    try {
      await feed.acknowledged;
      await ask("rehearse");
    } finally {
      this.#rehearsals--;
    }
  }

  #noteFailedCopy({ node, channel }: Feed): void {
    const { count = 0, filled = 0 } = this.#failedCopies.get(node) ?? {};
    const furthest = Math.max(filled, channel.status().filled);
    this.#failedCopies.set(node, { count: count + 1, filled: furthest });
    for (const it of this.#failedCopies.keys()) {
      if (this.#dependencies.peers.get(it) === undefined) this.#failedCopies.delete(it);
    }
  }

  async #fill(feed: Feed): Promise<void> {
    const { replica } = this.#setup;
    const { channel } = feed;
    using _reading = replica.accessed &&
      this.#dependencies.host.every(accessMs, () => replica.accessed!());
    feed.isFilling = true;
    await channel.fill(replica.bytes);
    feed.isFilling = false;
    while (this.#isLagging) await Promise.all([this.#released, feed.acknowledged]);
    const before = this.#number;
    replica.checkpointWanted?.();
    await this.#state.until(() => this.#number > before, channel.signal);
    await feed.acknowledged;
  }
}
