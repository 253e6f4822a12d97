/**
 * One shard on one host. It joins three things:
 * - the copy (`ShardCopy`): this host's log of entries, and how far they are committed;
 * - the state (`ShardState`): the application's state machine, which applies committed entries;
 * - on the primary only, the leader, which tracks the followers, and the term (term.ts), through
 *   which the state appends entries.
 *
 * A follower is either a _backup_, which is in sync and counts for commits, or a learner, which is
 * still catching up. The shard's record, in the coordination store, lists its in-sync copies. A
 * copy's id is 0 while this host has none.
 *
 * A term starts in two stages. `lead` creates the `leader` and the `term`, and replication begins.
 * Once the entries of earlier terms are applied, the state is told to lead, and only then is
 * `primary` set. `resign` ends both.
 *
 * A copy is replaced by a snapshot in three steps: `discard`, `load` for each chunk, and `install`.
 */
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
  /** Resolves once this node is known to still be the primary. Undefined if that needs no wait. */
  confirmPrimary(shard: Shard): Promise<void> | undefined;
  /** True while reads of the shard wait for its other copies. */
  hasWaitingReads(shard: Shard): boolean;
  /** Schedules a placement step for the shard. */
  planLater(shard: Shard): void;
  /** Asks for a move to a host with newer code. Returns false if there is none. */
  requestNewerHost(shard: Shard): boolean;
  /** Returns the revision at which the coordination store was last restored, or 0. */
  recovery(): number;
  /** Returns why the shard must not grow, if its hosts are short of disk space. */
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

/**
 * The applied entries that a shard keeps for a learner, in bytes, plus the size of its snapshot.
 */
const learnerBytes = 32 * 1024 * 1024;
/** The most that a snapshot's size adds to that. */
const maxSnapshotCredit = 224 * 1024 * 1024;
/** A follower stops acknowledging once its state has delayed this many bytes of entries. */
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
  /** True while the removal of a dead backup is postponed. The next entry or read ends that. */
  needsStepOnWork = false;
  /** Why the primary refuses appends, if it does. */
  refusal: MycnetError | undefined;
  /** The sequence number of the snapshot that each learner is loading. */
  readonly snapshots: Map<string, number> = new Map();
  /** The bytes sent of each follower's latest snapshot. */
  readonly snapshotBytes: WeakMap<FollowerProgress, number> = new WeakMap();
  /**
   * True while the shard cannot commit without a further copy. That copy may use a disk's reserve.
   */
  needsCopy = false;
  /** The size of the entries and chunks that this copy has taken. `Growth` resets it. */
  addedBytes = 0;
  readonly catchUp: CatchUp;
  readonly #owner: ShardOwner;
  /** Runs `checkpoint`, `clear` and `load` one at a time. */
  readonly #stateOperations = new SerialQueue(
    64,
    "operations are waiting for the state of a shard",
  );
  /** This shard's part of the node's budget for entries that are kept for absent hosts. */
  readonly #absentShare: BudgetShare;
  /** Likewise, for entries that followers still need. See `#trim`. */
  readonly #learnerShare: BudgetShare;
  /** True if applied entries are retained, and counted in the two shares. */
  #retainsEntries = false;
  #retainBytes = 0;
  #state: ShardState | undefined;
  #applied = 0;
  /** The last entry that the stored state includes. */
  #checkpointed = 0;
  /** What the next entry waits for, if the state has delayed it. */
  #delay: Promise<unknown> | undefined;
  #term: Term | undefined;
  /** True once the state has been told to lead in the current term. */
  #isServing = false;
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
    // Even an idle shard must release its entries, to free the budget for other shards.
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

  /**
   * True while the state lags so far that this copy withholds acknowledgements, to slow its
   * primary.
   */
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
    return this.#isServing ? this.#term : undefined;
  }

  /** The learner for which this primary's writes wait now. */
  get slowedBy(): string | undefined {
    const [loading] = this.snapshots.keys();
    if (loading !== undefined && this.state.isThrottled?.()) return loading;
    return this.leader?.pacedBy;
  }

  /** Keeps a term from starting to serve, if it has not yet, because the shard is about to move. */
  withholdTerm(): void {
    if (this.#term !== undefined && !this.#isServing) this.#term.isEnding = true;
  }

  /** Sets `record` to the one that the journal has stored. */
  loadRecord(): void {
    this.record = this.copy.record.length === 0 ? undefined : decodeRecord(this.copy.record);
  }

  /** Connects the state. If it does not match the journal, the copy is no longer in sync. */
  attach(state: ShardState): void {
    const { copy } = this;
    const { sequence } = state;
    this.#state = state;
    const hasCopy = copy.id !== 0;
    // If the journal once had a copy, the state is left over from an interrupted replacement.
    const hadCopy = copy.epoch > 0 || copy.record.length > 0;
    if (!hasCopy && (sequence === 0 || hadCopy)) return;
    this.#applied = sequence;
    this.#checkpointed = sequence;
    const matchesJournal = hasCopy && sequence >= copy.log.base && sequence <= copy.log.last;
    if (matchesJournal) return copy.commitTo(sequence);
    this.#owner.host.log.warn("The stored state of a shard does not match its journal.", {
      log: this.#owner.name,
      shard: this.number,
      state: sequence,
      journal: `${copy.log.base} to ${copy.log.last}`,
    });
    this.markOutOfSync();
  }

  /**
   * Takes the copy out of sync. Its state is kept as a copy of an unknown history, in case an
   * operator has to accept a loss.
   */
  markOutOfSync(): void {
    // The new id also serves as the lineage, so the copy matches no record and no other copy.
    const id = this.#applied === 0 ? 0 : randomId(this.#owner.host);
    this.copy.replace(id, id, this.#applied, 0);
  }

  /**
   * Adopts a later record. A running term ends unless the record has its epoch and this primary.
   */
  adopt(record: ShardRecord): void {
    this.record = record;
    this.saveRecord();
    const [primary, ...backups] = record.members;
    if (this.leader?.epoch === record.epoch && primary.copy === this.copy.id) {
      this.leader.setBackups(backups);
    } else this.resign(`"${primary.node}" took over in epoch ${record.epoch}`);
    this.#owner.flushLater(this);
  }

  /**
   * Saves the record in the journal, if this node has or had a copy. If the coordination store is
   * restored from a backup, the saved records are the only way to find the latest one.
   */
  saveRecord(): void {
    const { copy, record } = this;
    if (record === undefined) return;
    const hasCopy = copy.lineage === record.lineage || record.members[0].copy === copy.id;
    if (hasCopy || copy.record.length > 0) copy.remember(encodeRecord(record));
  }

  /** Starts a term as the primary that the record names. */
  lead(record: ShardRecord, previous: ShardPrimary["previous"]): void {
    const { copy, label } = this;
    const leader = new ShardLeader(copy, record.epoch, record.lineage);
    this.leader = leader;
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
        this.#stepIfPostponed();
      },
      confirm: () => {
        const confirming = this.#owner.confirmPrimary(this);
        if (confirming !== undefined) this.#stepIfPostponed();
        return confirming;
      },
      hasWaitingReads: () => this.#owner.hasWaitingReads(this),
      diskShortage: () => this.#owner.diskShortage(this),
      requestNewerHost: () => this.#owner.requestNewerHost(this),
    });
    this.#owner.flushLater(this);
  }

  #stepIfPostponed(): void {
    if (!this.needsStepOnWork) return;
    this.needsStepOnWork = false;
    this.#owner.planLater(this);
  }

  /** Ends the term, if there is one. */
  resign(reason: string): void {
    const term = this.#term;
    if (term === undefined) return;
    this.leader = undefined;
    this.#term = undefined;
    this.refusal = undefined;
    this.#isServing = false;
    this.mayLead = false;
    this.snapshots.clear();
    term.end(reason);
    this.#owner.planLater(this);
  }

  /**
   * Applies the committed entries, answers their waiters, and releases the entries. A new primary
   * starts to serve once it has applied all entries of earlier terms.
   * @throws whatever the state throws.
   */
  advance(): void {
    const { copy, leader } = this;
    leader?.advance();
    // A new shard applies nothing yet, so that its first backups have no checkpoint to store.
    // `start` is the term's first entry, so it is 1 only in a shard's first term.
    const awaitsFirstBackups = leader?.start === 1 && !this.mayLead;
    // `heldAt` is set while the state has asked that later entries wait.
    const last = awaitsFirstBackups ? 0 : Math.min(copy.applicable, leader?.heldAt ?? Infinity);
    const wasBacklogged = this.isBacklogged;
    const delay = this.#applyUpTo(last);
    if (delay !== undefined && delay !== this.#delay) delay.then(this.#reflush, this.#reflush);
    this.#delay = delay;
    if (wasBacklogged && !this.isBacklogged) this.#reflush(); // It owes an acknowledgement.
    if (leader !== undefined) this.#term!.settle(this.#applied);
    this.#trim();
    const hasAppliedEarlierTerms = leader !== undefined && this.#applied >= leader.start;
    if (hasAppliedEarlierTerms && !this.#isServing) this.#startServing();
  }

  /** Tells the state to lead, unless the shard waits for its first backups or is about to move. */
  #startServing(): void {
    if (!this.mayLead || this.#term?.isEnding) return;
    this.#isServing = true;
    this.state.lead?.(this.#term!);
    this.#owner.planLater(this);
    this.#reportTakeover(this.#term?.previous);
  }

  /** Resolves when it is worth calling {@linkcode advance} again for a delayed entry. */
  async afterDelay(): Promise<void> {
    await this.#delay?.catch(() => {});
  }

  /** Schedules another flush, which applies delayed entries and sends an owed acknowledgement. */
  readonly #reflush = (): void => this.#owner.flushLater(this);

  /** Returns the state's promise if it has delayed an entry. */
  #applyUpTo(last: number): Promise<unknown> | undefined {
    while (this.#applied < last) {
      const entry = this.copy.log.entryAt(this.#applied + 1);
      // An empty entry belongs to the protocol, and the state never sees it.
      const mayWait = entry.length > 0 && !this.#isServing;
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
    this.#absentShare.setBytes(0);
    this.#learnerShare.setBytes(0);
  }

  /**
   * Releases the applied entries that no other host needs, or for which there is no memory. The log
   * then has these ranges:
   *
   * ```text
   *   log.base ... for absent hosts ... needed ... for learners ... applied ... log.last
   * ```
   */
  #trim(): void {
    const { log } = this.copy;
    if (log.base === this.#applied && !this.#retainsEntries) return;
    const needed = this.#positionOfSlowestFollower();
    const retainBytes = this.#retainBytes > 0
      ? Math.min(this.#retainBytes, this.#absentShare.maxBytes)
      : 0;
    log.trim(needed, retainBytes);
    const usedBudgets = this.#retainsEntries;
    this.#retainsEntries = log.base < this.#applied;
    if (!usedBudgets && !this.#retainsEntries) return;
    this.#absentShare.setBytes(log.bytesBetween(log.base, needed));
    this.#learnerShare.setBytes(log.bytesBetween(needed, this.#applied));
  }

  /** Ignores a follower that lags too far to keep entries for. It will need another snapshot. */
  #positionOfSlowestFollower(): number {
    const { log } = this.copy;
    let slowest = this.#applied;
    for (const follower of this.leader?.followers ?? []) {
      const position = this.#positionOf(follower);
      if (position >= slowest) continue;
      const lagBytes = log.bytesBetween(position, this.#applied);
      // Keeping entries is cheaper than sending another snapshot, up to that snapshot's size.
      const isWorthKeeping = lagBytes <= learnerBytes ||
        lagBytes <= learnerBytes + this.#snapshotCreditOf(follower);
      if (isWorthKeeping && lagBytes <= this.#learnerShare.maxBytes) slowest = position;
    }
    return slowest;
  }

  /** Returns the entry after which a follower will continue from the log. */
  #positionOf({ node, matched, needsSnapshot }: FollowerProgress): number {
    // A snapshot that has not started yet will include all applied entries.
    if (needsSnapshot) return this.snapshots.get(node) ?? this.#applied;
    // A follower that has not answered yet may need every entry.
    return matched === 0 ? this.copy.log.base : matched;
  }

  #snapshotCreditOf(follower: FollowerProgress): number {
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
    // Checked before queueing, to avoid a deadlock: a queued replacement of the copy waits for the
    // journal, which may be waiting for this checkpoint.
    if (!this.#needsCheckpoint) return;
    await this.#stateOperations.take(async () => {
      if (!this.#needsCheckpoint) return;
      const sequence = this.#applied;
      await this.state.checkpoint(sequence);
      this.#checkpointed = sequence;
    });
  }

  get #needsCheckpoint(): boolean {
    return this.copy.id !== 0 && this.#applied !== this.#checkpointed;
  }

  /**
   * Deletes the copy. The journal forgets it first, so a crash never leaves half a state in use.
   */
  discard(): Promise<void> {
    this.resign("its copy is being replaced");
    if (this.copy.id !== 0) this.copy.replace(0, 0, 0, 0);
    this.#applied = 0;
    this.#delay = undefined;
    return this.#stateOperations.take(async () => {
      await this.#owner.written(this);
      await this.state.clear();
      this.addedBytes = 0;
      this.#isEmpty = true;
    });
  }

  /** Adds a chunk of a snapshot after {@linkcode discard}. */
  load(chunk: Uint8Array): Promise<void> {
    return this.#stateOperations.take(async () => {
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
    return this.#stateOperations.take(async () => {
      if (this.#owner.isDurable) await this.state.checkpoint(copy.sequence);
      this.#owner.host.mark?.("shard.snapshotLoaded");
      if (!isWanted()) return;
      this.copy.replace(copy.id, copy.lineage, copy.sequence, copy.epoch);
      this.#applied = copy.sequence;
      this.#checkpointed = copy.sequence;
      this.saveRecord();
      await this.#owner.written(this);
    });
  }

  /** Resolves when the state has no operation in progress. */
  idle(): Promise<unknown> {
    return this.#stateOperations.idle;
  }
}

/** Returns a random id for a copy or a history. It is a safe integer, and never 0 ("no copy"). */
export function randomId(host: Host): number {
  const view = new DataView(host.randomBytes(8).buffer);
  return Number(view.getBigUint64(0) >> 12n) + 1;
}
