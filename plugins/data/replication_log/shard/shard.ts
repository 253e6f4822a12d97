/** One shard on one host: it connects the copy and the leader to the application's state. */
import {
  type FollowerProgress,
  ShardCopy,
  ShardLeader,
  type ShardMessage,
  type ShardRecord,
  type ShardReport,
} from "@mycnet/protocols/replication";
import {
  type Host,
  type MycnetError,
  SerialQueue,
  type ShardPrimary,
  type ShardState,
  tookOver,
} from "../../../../core/mod.ts";
import { CatchUp } from "../flow_control/catch_up.ts";
import type { CopyWindows } from "../flow_control/window.ts";
import { BudgetShare, type EntryBudgets } from "../flow_control/entry_budget.ts";
import { decodeRecord, encodeRecord } from "../records/records.ts";
import { Term } from "./term.ts";

/** The services that a log provides to its shards. */
export interface ShardOwner {
  readonly host: Host;
  readonly self: string;
  readonly name: string;
  readonly isDurable: boolean;
  readonly budgets: EntryBudgets;
  readonly windows: CopyWindows;
  /** Schedules a flush of the shard. */
  flushLater(shard: Shard): void;
  /** See `ShardPrimary.confirmed`. */
  confirmPrimary(shard: Shard): Promise<void> | undefined;
  /** True while reads of the shard wait for its other copies. */
  hasWaitingReads(shard: Shard): boolean;
  /** Schedules a placement step for the shard. */
  planLater(shard: Shard): void;
  /** See `ShardPrimary.requestNewerHost`. */
  requestNewerHost(shard: Shard): boolean;
  /** See `ShardPrimary.recovery`. */
  recovery(): number;
  /** See `ShardPrimary.diskShortage`. */
  diskShortage(shard: Shard): string | undefined;
  /** True while a host's free disk space is below its reserve. */
  isDiskShort(node: string): boolean;
  /** Sends a chunk of a snapshot at once, at low priority. */
  sendChunk(node: string, message: ShardMessage): void;
  /** Queues a message for the next flush. */
  send(node: string, message: ShardMessage): void;
  /** Resolves once the shard's pending writes are durable. */
  written(shard: Shard): Promise<void>;
  /** Returns the error with which all appends are refused for now, if any. */
  refusal(): MycnetError | undefined;
}

/** The bytes that a shard keeps in memory for a learner, besides the size of its snapshot. */
const learnerBytes = 32 * 1024 * 1024;
/** The most that a snapshot's size adds to that. */
const maxSnapshotCredit = 224 * 1024 * 1024;
/** A follower whose state has delayed more entries stops acknowledging, in bytes. */
const maxDelayedBytes = 1024 * 1024;

/** A shard's copy, state and term. */
export class Shard {
  readonly number: number;
  /** The shard's name for messages. */
  readonly label: string;
  readonly copy: ShardCopy;
  /** The latest record that this node knows. */
  record: ShardRecord | undefined;
  /** Set while this node is the primary. */
  leader: ShardLeader | undefined;
  /** The node whose entries this copy last accepted. */
  primaryNode: string | undefined;
  /** The highest epoch that a follower has reported, or that began before this process. */
  seenEpoch = 0;
  /** False while a new shard waits for its first backups. */
  mayLead = false;
  /** True if the primary's next entry or read needs a placement step. */
  plansOnWork = false;
  /** Why the primary refuses appends, if it does. */
  refusal: MycnetError | undefined;
  /** The sequence number of the snapshot that each learner is loading. */
  readonly snapshots: Map<string, number> = new Map();
  /** The bytes sent of each follower's latest snapshot. */
  readonly snapshotBytes: WeakMap<FollowerProgress, number> = new WeakMap();
  /** True while the primary cannot do without a further copy, which may then use a disk's reserve. */
  needsCopy = false;
  /** The size of the entries and chunks that this copy has taken. `Growth` resets it. */
  addedBytes = 0;
  readonly catchUp: CatchUp;
  readonly #owner: ShardOwner;
  /** Runs `checkpoint`, `clear` and `load` one at a time. */
  readonly #turns = new SerialQueue(64, "operations are waiting for the state of a shard");
  readonly #absentShare: BudgetShare;
  readonly #learnerShare: BudgetShare;
  /** True if the shares count applied entries. */
  #holdsEntries = false;
  #retainBytes = 0;
  #state: ShardState | undefined;
  #applied = 0;
  #checkpointed = 0;
  /** What the next entry waits for, if the state has delayed it. */
  #delay: Promise<unknown> | undefined;
  #term: Term | undefined;
  #isLeading = false;
  #isEmpty = false;

  constructor(owner: ShardOwner, number: number) {
    this.#owner = owner;
    this.number = number;
    this.label = `shard ${number} of "${owner.name}"`;
    this.copy = new ShardCopy(number);
    this.catchUp = new CatchUp(owner.windows, () => owner.flushLater(this));
    this.#absentShare = new BudgetShare(owner.budgets.absent);
    this.#learnerShare = new BudgetShare(owner.budgets.learners);
  }

  /** The most bytes of applied entries that are kept for a host that may return. */
  get retainBytes(): number {
    return this.#retainBytes;
  }

  set retainBytes(bytes: number) {
    // An idle shard too must give its entries up, for other shards to keep theirs.
    if (bytes < this.#retainBytes) this.#owner.flushLater(this);
    this.#retainBytes = bytes;
  }

  /** The application's state. It is set before the shard handles anything. */
  get state(): ShardState {
    return this.#state!;
  }

  /** The last entry that the state has applied. */
  get applied(): number {
    return this.#applied;
  }

  /** True if the state has delayed a committed entry. */
  get isDelayed(): boolean {
    return this.#delay !== undefined;
  }

  /** True if this copy is not in sync, and has committed entries to apply. */
  get isCatchingUp(): boolean {
    const { id, applicable } = this.copy;
    return this.#applied < applicable && !this.record?.members.some((it) => it.copy === id);
  }

  /** True if the primary should neither send more nor count on this copy, until the state has caught up. */
  get isBacklogged(): boolean {
    const { log, applicable } = this.copy;
    if (!this.isDelayed) return false;
    return this.isCatchingUp || log.bytesBetween(this.#applied, applicable) > maxDelayedBytes;
  }

  /** True if this process has cleared the state, and has put nothing into it since. */
  get isEmpty(): boolean {
    return this.#isEmpty;
  }

  /** The current term, also before it is ready. */
  get term(): Term | undefined {
    return this.#term;
  }

  /** The current term, once the state has been told to lead. */
  get primary(): Term | undefined {
    return this.#isLeading ? this.#term : undefined;
  }

  /** The learner for which this primary's writes wait now. */
  get slowedBy(): string | undefined {
    const [loading] = this.snapshots.keys();
    if (loading !== undefined && this.state.isThrottled?.()) return loading;
    return this.leader?.pacedBy;
  }

  /** Keeps a term that has not begun to lead from doing so, because it is about to end. */
  withholdTerm(): void {
    if (this.#term !== undefined && !this.#isLeading) this.#term.isEnding = true;
  }

  /** Reads the record that the journal held. */
  recall(): void {
    this.record = this.copy.record.length === 0 ? undefined : decodeRecord(this.copy.record);
  }

  /** Connects the state. One that does not fit the journal is no longer in sync. */
  attach(state: ShardState): void {
    const { copy } = this;
    const { sequence } = this.#state = state;
    // With a journal that says so, the state is the remains of a copy that was being replaced.
    if (copy.id === 0 && (sequence === 0 || copy.epoch > 0 || copy.record.length > 0)) return;
    if (copy.id !== 0 && sequence >= copy.log.base && sequence <= copy.log.last) {
      this.#applied = this.#checkpointed = sequence;
      copy.commitTo(sequence);
      return;
    }
    this.#owner.host.log.warn("The stored state of a shard does not match its journal.", {
      log: this.#owner.name,
      shard: this.number,
      state: sequence,
      journal: `${copy.log.base} to ${copy.log.last}`,
    });
    this.#applied = this.#checkpointed = sequence;
    this.disown();
  }

  /**
   * Takes the copy out of sync. Its state is kept as a copy of an unknown history, in case an
   * operator has to accept a loss.
   */
  disown(): void {
    const id = this.#applied === 0 ? 0 : randomId(this.#owner.host);
    this.copy.replace(id, id, this.#applied, 0);
  }

  /** Adopts a later record. The term ends unless the record names it. */
  adopt(record: ShardRecord): void {
    this.record = record;
    this.remember();
    const [primary, ...backups] = record.members;
    if (this.leader?.epoch === record.epoch && primary.copy === this.copy.id) {
      this.leader.setBackups(backups);
    } else this.resign(`"${primary.node}" took over in epoch ${record.epoch}`);
    this.#owner.flushLater(this);
  }

  /** Stores the record, if this node has or had a copy. After a restore it may be the only one. */
  remember(): void {
    const { copy, record } = this;
    if (record === undefined) return;
    const hasCopy = copy.lineage === record.lineage || record.members[0].copy === copy.id;
    if (hasCopy || copy.record.length > 0) copy.remember(encodeRecord(record));
  }

  /** Starts a term as the primary that the record names. */
  lead(record: ShardRecord, previous: ShardPrimary["previous"]): void {
    const { copy, label } = this;
    const leader = this.leader = new ShardLeader(copy, record.epoch, record.lineage);
    leader.setBackups(record.members.slice(1));
    if (previous?.planned === false) this.#owner.host.mark?.("shard.takenOver");
    this.#term = new Term({
      label,
      copy,
      leader,
      previous,
      epochOffset: record.epochOffset,
      recovery: () => this.#owner.recovery(),
      refusal: () => this.refusal ?? this.#owner.refusal(),
      changed: () => {
        this.#owner.flushLater(this);
        this.#handleWork();
      },
      confirm: () => {
        const confirming = this.#owner.confirmPrimary(this);
        if (confirming !== undefined) this.#handleWork();
        return confirming;
      },
      hasWaitingReads: () => this.#owner.hasWaitingReads(this),
      diskShortage: () => this.#owner.diskShortage(this),
      requestNewerHost: () => this.#owner.requestNewerHost(this),
    });
    this.#owner.flushLater(this);
  }

  #handleWork(): void {
    if (!this.plansOnWork) return;
    this.plansOnWork = false;
    this.#owner.planLater(this);
  }

  /** Ends the term, if there is one. */
  resign(reason: string): void {
    const term = this.#term;
    if (term === undefined) return;
    this.leader = this.#term = this.refusal = undefined;
    this.#isLeading = this.mayLead = false;
    this.snapshots.clear();
    term.end(reason);
    this.#owner.planLater(this);
  }

  /** Applies what is committed, answers the waiters and releases entries. @throws what the state does. */
  advance(): void {
    const { copy, leader } = this;
    leader?.advance();
    // A new shard applies nothing yet, so that its first backups have no checkpoint to store.
    const isNew = leader?.start === 1 && !this.mayLead;
    const last = isNew ? 0 : Math.min(copy.applicable, leader?.heldAt ?? Infinity);
    const wasBacklogged = this.isBacklogged;
    const delay = this.#applyUpTo(last);
    if (delay !== undefined && delay !== this.#delay) delay.then(this.#resume, this.#resume);
    this.#delay = delay;
    if (wasBacklogged && !this.isBacklogged) this.#resume(); // It owes an acknowledgement.
    if (leader !== undefined) this.#term!.settle(this.#applied);
    this.#trim();
    const mayLead = this.mayLead && !this.#term?.isEnding;
    if (!this.#isLeading && mayLead && leader !== undefined && this.#applied >= leader.start) {
      this.#isLeading = true;
      this.state.lead?.(this.#term!);
      this.#owner.planLater(this);
      this.#reportTakeover(this.#term?.previous);
    }
  }

  /** Resolves when it is worth calling {@linkcode advance} again for a delayed entry. */
  async afterDelay(): Promise<void> {
    await this.#delay?.catch(() => {});
  }

  readonly #resume = (): void => this.#owner.flushLater(this);

  /** Returns the state's promise if it has delayed an entry. */
  #applyUpTo(last: number): Promise<unknown> | undefined {
    while (this.#applied < last) {
      const entry = this.copy.log.entryAt(this.#applied + 1);
      const mayWait = entry.length > 0 && !this.#isLeading;
      const delay = mayWait ? this.state.delayApply?.(entry) : undefined;
      if (delay !== undefined) return delay;
      this.#applied++;
      if (entry.length === 0) continue;
      this.#isEmpty = false;
      this.addedBytes += entry.length;
      this.state.apply(entry, this.#applied);
    }
  }

  /** Returns the shard's part of the node's budgets, when its log stops. */
  releaseBudgets(): void {
    this.#absentShare.hold(0);
    this.#learnerShare.hold(0);
  }

  /** Releases the applied entries that no other host needs, or for which there is no memory. */
  #trim(): void {
    const { log } = this.copy;
    if (log.base === this.#applied && !this.#holdsEntries) return;
    let needed = this.#applied;
    for (const follower of this.leader?.followers ?? []) {
      const { node, matched, needsSnapshot } = follower;
      const position = needsSnapshot ? this.snapshots.get(node) ?? needed : matched || log.base;
      if (position >= needed) continue;
      const bytes = log.bytesBetween(position, this.#applied);
      if (bytes > this.#learnerShare.maxBytes) continue;
      // Entries that are smaller than the snapshot are cheaper to send than another one.
      if (bytes > learnerBytes && bytes > learnerBytes + this.#creditOf(follower)) continue;
      needed = Math.min(needed, position);
    }
    log.trim(needed, this.#retainBytes && Math.min(this.#retainBytes, this.#absentShare.maxBytes));
    const heldEntries = this.#holdsEntries;
    this.#holdsEntries = log.base < this.#applied;
    if (!heldEntries && !this.#holdsEntries) return;
    this.#absentShare.hold(log.bytesBetween(log.base, needed));
    this.#learnerShare.hold(log.bytesBetween(needed, this.#applied));
  }

  #creditOf(follower: FollowerProgress): number {
    return Math.min(maxSnapshotCredit, this.snapshotBytes.get(follower) ?? 0);
  }

  #reportTakeover(previous: ShardPrimary["previous"]): void {
    if (previous === undefined) return;
    const { node: from, planned } = previous;
    const name = `${this.#owner.name}/${this.number}`;
    this.#owner.host.emit(tookOver, { from, kind: "shards", name, planned });
  }

  /** Returns what this node has of the shard. */
  report(recovery: number): ShardReport {
    const { id, log, record } = this.copy;
    return {
      kind: "report",
      shard: this.number,
      copy: id,
      last: log.last,
      lastEpoch: log.epochAt(log.last)!,
      version: record.length === 0 ? 0 : this.record?.version ?? 0,
      recovery,
    };
  }

  /** Stores the state, so that the journal may drop what it has applied. */
  async checkpoint(): Promise<void> {
    // Not in turn: a copy that is being replaced waits for the journal, which may wait for this.
    if (!this.#needsCheckpoint) return;
    await this.#turns.take(async () => {
      if (!this.#needsCheckpoint) return;
      const sequence = this.#applied;
      await this.state.checkpoint(sequence);
      this.#checkpointed = sequence;
    });
  }

  get #needsCheckpoint(): boolean {
    return this.copy.id !== 0 && this.#applied !== this.#checkpointed;
  }

  /** Deletes the copy: first from the journal, so that a crash never leaves half a state in use. */
  discard(): Promise<void> {
    this.resign("its copy is being replaced");
    if (this.copy.id !== 0) this.copy.replace(0, 0, 0, 0);
    this.#applied = 0;
    this.#delay = undefined;
    return this.#turns.take(async () => {
      await this.#owner.written(this);
      await this.state.clear();
      this.addedBytes = 0;
      this.#isEmpty = true;
    });
  }

  /** Adds a chunk of a snapshot after {@linkcode discard}. */
  load(chunk: Uint8Array): Promise<void> {
    return this.#turns.take(async () => {
      this.#isEmpty = false;
      this.addedBytes += chunk.length;
      await this.state.load(chunk);
    });
  }

  /** Makes the loaded state a copy, unless `isWanted` returns false by then. */
  install(
    copy: { id: number; lineage: number; sequence: number; epoch: number },
    isWanted: () => boolean,
  ): Promise<void> {
    return this.#turns.take(async () => {
      if (this.#owner.isDurable) await this.state.checkpoint(copy.sequence);
      this.#owner.host.mark?.("shard.snapshotLoaded");
      if (!isWanted()) return;
      this.copy.replace(copy.id, copy.lineage, copy.sequence, copy.epoch);
      this.#applied = this.#checkpointed = copy.sequence;
      this.remember();
      await this.#owner.written(this);
    });
  }

  /** Resolves when the state has no operation in progress. */
  idle(): Promise<unknown> {
    return this.#turns.idle;
  }
}

/** Returns a random id for a copy or a history. */
export function randomId(host: Host): number {
  const view = new DataView(host.randomBytes(8).buffer);
  return Number(view.getBigUint64(0) >> 12n) + 1;
}
