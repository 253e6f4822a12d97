/**
 * Decides which hosts hold one shard, by changing the shard's record in the coordination store.
 *
 * The record lists the members with the primary first, and the epoch of the primary's term. The
 * wanted hosts are those that rank first for the shard. Every host runs a placer for every shard,
 * and acts by its role:
 * - The primary adds and drops backups, and hands the shard over to a better-ranked host.
 * - A backup takes over from a failed primary.
 * - Any host may create or recover a shard that has no usable record (recovery.ts).
 *
 * This is a reconciliation loop. Each step looks at the present state and starts at most one
 * change, by compare-and-set. A lost race or a failed write needs no handling beyond the next step.
 * The `#plan...` methods return that change as a function, or undefined if there is nothing to do.
 * Planning also has local effects: it sets the public flags, which describe the last step, and it
 * may start this node's term.
 *
 * A failover therefore takes two steps. `#planAsBackup` writes a record that names this node as the
 * primary, with a higher epoch. Once that is stored, `#startTermOrPlan` begins the term.
 *
 * The record's flags:
 * - `unused`: the shard is new, and has not answered yet (first_backups.ts).
 * - `unverified`: its primary has restarted, and waits to compare logs with a member (verifier.ts).
 * - `doubted`: another host suspects that all members are gone (departed_members.ts).
 * - `preferred`: a host with newer code that should lead (preference.ts).
 * - `leaderTurn`, on shard 0: one host should lead all shards (hosting/gathering.ts).
 * - `lost`, on a member: its host no longer has the copy that the record names.
 *
 * `#write` clears the first three, unless the change names them.
 */
import {
  canCommit,
  isRunning,
  nextShardMembers,
  type PlacementView,
  requiredCopies,
  type ShardLeader,
  type ShardMember,
  type ShardRecord,
  spansDatacenters,
  successorOf,
  takeoverRank,
  wantedHosts,
  withWantedHosts,
} from "@mycnet/protocols/replication";
import { MycnetError, raceTimeout } from "../../../../core/mod.ts";
import { planForDepartedMembers } from "./departed_members.ts";
import { DropWait } from "./drop_wait.ts";
import { hasFirstBackups } from "./first_backups.ts";
import { MoveWait } from "./move_wait.ts";
import { OutdatedCopy } from "./outdated_copy.ts";
import type { PlacementChange, PlacementContext, WaitTimer } from "./context.ts";
import { keepsPreference, newerHost, withPreference } from "./preference.ts";
import { ShardRecovery } from "./recovery.ts";
import { canRegainSpare } from "./redundancy.ts";
import type { Shard } from "../shard/shard.ts";
import { ShardHealth, shortage } from "./shard_health.ts";
import { recordProblem, shardProblem } from "../records/status.ts";
import { type StepOutcome, StepSchedule } from "./step_schedule.ts";
import { needsCopy, substituteHosts } from "./substitutes.ts";
import { ShardVerifier } from "./verifier.ts";

/** How much longer each further backup waits before it takes over, in ms. */
const takeoverStaggerMs = 500;
/**
 * The stagger while records are changing, when the first backup's write may be stuck in a queue.
 */
const busyStaggerMs = 3000;
/** See `#epochAfter`: it skips `least` epochs, plus a random number below `range`. */
const skippedEpochs = { least: 16, range: 256 };
/** How long a shard's first backup waits for the others, so that one write adds all, in ms. */
const gatherMs = 2000;
/** How long work in progress may delay a planned move, in ms. */
const quiesceMs = 2000;
/** How long a shard may lack copies before appends fail instead of waiting, in ms. */
const refuseAfterMs = 3000;
/** How long a request for a newer host stands, in ms. The work that waits repeats it. */
const newerHostRequestMs = 1000;
/** The bytes of applied entries that a log keeps while it expects a host back. */
const retainedBytes = 32 * 1024 * 1024;

/** The placement logic of one shard on one host. */
export class ShardPlacer {
  readonly shard: Shard;
  readonly recovery: ShardRecovery;
  readonly verifier: ShardVerifier;
  readonly outdatedCopy: OutdatedCopy;
  readonly health: ShardHealth;
  readonly moveWait: MoveWait;
  readonly schedule: StepSchedule;
  /** True while the shard has a primary and enough copies to answer, as far as this node knows. */
  isAnswering = false;
  /** True while the shard has fewer in-sync copies than its running hosts could hold. */
  isShort = false;
  /** True while this node is the primary and another host could take over. */
  canHandOver = false;
  /**
   * Set while the shard cannot commit without this node's copy. Says if another host could take it.
   */
  dependence: "replaceable" | "irreplaceable" | undefined;
  readonly #context: PlacementContext;
  readonly #dropWait: DropWait;
  /** The primary before this node, and whether it handed the shard over. For the next term. */
  #previousPrimary: { node: string; planned: boolean } | undefined;
  /** The condition that this node is waiting on, and since when. */
  #timedWait: { readonly what: string; readonly sinceMs: number } | undefined;
  /** A change that has failed holds up further ones until the next tick, or a new record. */
  #changePhase: "idle" | "inFlight" | "failed" = "idle";
  /** What the store had when the last change started. */
  #storedAtChange: ShardRecord | undefined;
  #isFirstRefresh = true;
  /** The view of the last step, without the record's preference. Undefined before the first. */
  #baseView: PlacementView | undefined;
  #newerHostRequestedMs = -Infinity;

  constructor(context: PlacementContext, shard: Shard) {
    this.#context = context;
    this.shard = shard;
    this.recovery = new ShardRecovery(context, shard);
    this.verifier = new ShardVerifier(context, shard);
    this.outdatedCopy = new OutdatedCopy(context, shard);
    this.health = new ShardHealth(
      shard,
      context.host.now(),
      (it) => context.replicator.isDiskShort(it),
    );
    this.#dropWait = new DropWait(context, shard);
    this.moveWait = new MoveWait(context, shard);
    this.schedule = new StepSchedule(shard);
  }

  /**
   * False until the first `refresh`. Before that, the copy does not know which epochs to refuse.
   */
  get hasSeenRecord(): boolean {
    return !this.#isFirstRefresh;
  }

  /** True if another step would only find again that shard 0 must be created first. */
  get awaitsFirstShard(): boolean {
    const { number, record } = this.shard;
    const { records } = this.#context;
    const isUnknown = record === undefined && records.get(number) === undefined;
    return isUnknown && number > 0 && this.#baseView !== undefined && records.get(0) === undefined;
  }

  /**
   * Set while the shard would pause without this node: "lost" if it has lost a spare copy that can
   * return, and "none" if it has none to wait for.
   */
  get redundancy(): "lost" | "none" | undefined {
    const { record } = this.shard;
    if (this.dependence === undefined || record === undefined) return undefined;
    const view = withPreference(this.#baseView!, record);
    return canRegainSpare(view, record, (it) => this.#context.isRetired(it)) ? "lost" : "none";
  }

  /** True if the shard lacks a copy here or elsewhere only because that host has no room for it. */
  get awaitsRoom(): boolean {
    const { record } = this.shard;
    if (this.#baseView === undefined || record === undefined) return false;
    const view = withPreference(this.#baseView, record);
    const hosts = this.#isMember(view.self) ? wantedHosts(view) : [view.self];
    const missing = hosts.filter((it) => !this.#isMember(it) && view.stateOf(it) === "up");
    return missing.length > 0 && missing.every((it) => this.#context.replicator.isDiskShort(it));
  }

  /** Adopts the stored record, if it is later than the known one. */
  refresh(view: PlacementView): void {
    const { self } = view;
    const { shard } = this;
    const stored = this.#context.records.get(shard.number);
    if (this.#isFirstRefresh && stored !== undefined) this.#markEpochUsed(stored.epoch);
    this.#isFirstRefresh = false;
    if (stored === undefined || stored.version <= (shard.record?.version ?? 0)) return;
    this.#notePreviousPrimary(self, stored);
    const wasMember = this.#isMember(self);
    shard.adopt(stored);
    const wasDropped = wasMember && !this.#isMember(self);
    if (wasDropped && wantedHosts(withPreference(view, stored)).includes(self)) {
      this.#context.noteDroppedCopy();
    }
  }

  /** Asks for a move to a host with newer code. Returns false if there is certainly none. */
  requestNewerHost(): boolean {
    const view = this.#baseView;
    const { record } = this.shard;
    if (view === undefined || record === undefined) return false;
    const isPossible = newerHost(view, record, this.#context) !== undefined ||
      view.ranked.some(({ node }) => view.stateOf(node) === "unknown");
    if (!isPossible) return false;
    this.#newerHostRequestedMs = this.#context.host.now();
    this.#context.planLater(this.shard);
    return true;
  }

  /** Takes the next step: assesses the shard, plans a change, and starts that change. */
  step(baseView: PlacementView, nowMs: number, isTick: boolean): void {
    const { shard } = this;
    const { records } = this.#context;
    this.#baseView = baseView;
    const view = withWantedHosts(withPreference(baseView, shard.record));
    const waited = this.#waitTimerAt(nowMs);
    const stored = records.get(shard.number);
    const mayRetry = isTick || stored !== this.#storedAtChange;
    if (this.#changePhase === "failed" && mayRetry) this.#changePhase = "idle";
    this.health.review(view, shardProblem(records, shard.number), nowMs);
    this.#dropWait.beginStep();
    this.isShort = false;
    this.canHandOver = false;
    this.dependence = undefined;

    // Usable: the stored record is sound, and the shard has adopted it.
    const hasUsableRecord = recordProblem(records, shard.number) === undefined &&
      stored!.version === shard.record?.version;
    if (shard.leader !== undefined) this.#configureLeader(view, shard.leader, waited);
    const change = hasUsableRecord
      ? this.#planByRole(view, shard.record!, waited, isTick) ?? this.#planRenewal(shard.record!)
      : this.recovery.plan(view, waited, isTick) ?? this.#planLostMark(view);

    this.isAnswering = hasUsableRecord && this.#computeIsAnswering(view, shard.record!);
    if (!this.canHandOver) this.moveWait.reset();
    this.schedule.noteStep(this.#outcomeOfStep(change !== undefined, hasUsableRecord, nowMs));
    if (change !== undefined && this.#changePhase === "idle") this.#startChange(change, stored);
  }

  /** Stops a primary's state from taking work, and waits briefly until its work is committed. */
  async finishWork(): Promise<void> {
    const { state, primary } = this.shard;
    if (primary === undefined) return this.shard.withholdTerm();
    const finished = (async () => {
      await state.quiesce?.();
      primary.isEnding = true;
      if (!primary.isIdle) await primary.committed();
    })();
    await raceTimeout(this.#context.host, quiesceMs, finished.catch(() => {}), () => {});
  }

  /** An earlier process may have led or accepted this epoch, and its disk may have lost that. */
  #markEpochUsed(epoch: number): void {
    const { shard } = this;
    shard.seenEpoch = Math.max(shard.seenEpoch, epoch);
    if (shard.copy.id !== 0) shard.copy.promise(epoch);
  }

  /** Call this before the shard adopts `next`. */
  #notePreviousPrimary(self: string, next: ShardRecord): void {
    const previous = this.shard.record?.members[0];
    if (next.members[0].node !== self) this.#previousPrimary = undefined;
    else if (previous !== undefined && previous.node !== self) {
      this.#previousPrimary = { node: previous.node, planned: next.handover === next.epoch };
    }
  }

  /**
   * Returns a step's `waited(what)`: how long consecutive steps have waited for `what`, in ms. A
   * step that does not ask again, or asks about something else, resets that time.
   */
  #waitTimerAt(nowMs: number): WaitTimer {
    const lastWait = this.#timedWait;
    this.#timedWait = undefined;
    return (what) => {
      this.#timedWait = lastWait?.what === what ? lastWait : { what, sinceMs: nowMs };
      return nowMs - this.#timedWait.sinceMs;
    };
  }

  #startChange(change: PlacementChange, stored: ShardRecord | undefined): void {
    this.#changePhase = "inFlight";
    this.#storedAtChange = stored;
    change().catch((error) => this.#context.logFailedChange(error)).then((isDone) => {
      this.#changePhase = isDone ? "idle" : "failed";
      this.#context.planLater(this.shard);
    });
  }

  /** Tells the schedule whether the shard needs steps by the clock, awaits an event, or is done. */
  #outcomeOfStep(hasChange: boolean, hasUsableRecord: boolean, nowMs: number): StepOutcome {
    const { shard, health } = this;
    if (this.#changePhase === "failed") return "polling";
    // These need no polling: the end of a change and a new record both schedule a step.
    const awaitsRecord = shard.record === undefined && shard.number > 0;
    if (hasChange || this.#changePhase === "inFlight" || awaitsRecord) return "waiting";
    const isTimed = this.#timedWait !== undefined ||
      nowMs - this.#newerHostRequestedMs < newerHostRequestMs;
    const mayMove = this.canHandOver || shard.record?.preferred !== undefined;
    if (!hasUsableRecord || isTimed || mayMove) return "polling";
    const awaitsCopy = this.isShort || health.lacksCopies || shard.retainBytes > 0;
    return this.isAnswering && health.problem === undefined && !awaitsCopy ? "complete" : "waiting";
  }

  #computeIsAnswering(view: PlacementView, record: ShardRecord): boolean {
    const up = record.members.filter((it) => !it.lost && view.stateOf(it.node) === "up");
    if (record.unverified || !canCommit(view, record, up.map((it) => it.node))) return false;
    if (record.members[0].node === view.self) return this.shard.primary !== undefined;
    return up[0] === record.members[0] && hasFirstBackups(view, record);
  }

  #isMember(node: string): boolean {
    return this.shard.record?.members.some((it) => it.node === node) ?? false;
  }

  /** Plans the next change of a shard that has a usable record. */
  #planByRole(
    view: PlacementView,
    record: ShardRecord,
    waited: WaitTimer,
    isTick: boolean,
  ): PlacementChange | undefined {
    const { shard } = this;
    const own = record.members.find((it) => it.node === view.self);
    if (own === undefined) {
      this.isShort = wantedHosts(view).includes(view.self);
      return this.recovery.planForUnused(view, record, waited) ??
        planForDepartedMembers(this.#context, shard.number, view, record, waited) ??
        this.outdatedCopy.plan(view, record, waited);
    }
    const isCopyLost = own.copy !== shard.copy.id || own.lost;
    if (isCopyLost) {
      return this.#planLostMark(view) ??
        planForDepartedMembers(this.#context, shard.number, view, record, waited);
    }
    // Any write clears `doubted`, which shows that a member is alive (departed_members.ts).
    if (record.doubted) return () => this.#write(record, { unverified: record.unverified });
    this.#assessCopies(view, record);
    if (own !== record.members[0]) return this.#planAsBackup(view, record, own, waited);
    if (shard.leader === undefined) return this.#startTermOrPlan(view, record, waited, isTick);
    return this.#planAsPrimary(view, record, shard.leader, waited);
  }

  /** Notes which copies the shard lacks, and whether it depends on that of this node. */
  #assessCopies(view: PlacementView, record: ShardRecord): void {
    const wanted = wantedHosts(view);
    const missing = wanted.filter((node) => !record.members.some((it) => it.node === node));
    // Kept entries let a host that returns catch up without a snapshot.
    this.shard.retainBytes = missing.length > 0 ? retainedBytes / record.shards : 0;
    this.isShort = record.members.filter((it) => !it.lost).length <
      wanted.filter((node) => view.stateOf(node) === "up").length;
    this.dependence = dependenceOn(view, record);
    const running = record.members.filter((it) => isRunning(view.stateOf(it.node)));
    // If all others seem down, this node may be the one that is cut off. It could be dropped and
    // added again without ever seeing that record, so the drop is counted here.
    if (running.length === 1 && record.members.length > 2) this.#context.noteDroppedCopy();
  }

  /**
   * Starts this node's term, which the record names, or plans the change that must come first.
   */
  #startTermOrPlan(
    view: PlacementView,
    record: ShardRecord,
    waited: WaitTimer,
    isTick: boolean,
  ): PlacementChange | undefined {
    if (this.#changePhase === "inFlight") return undefined;
    const { shard } = this;
    const usedEpoch = Math.max(shard.copy.epoch, shard.seenEpoch);
    // An epoch is never led twice, so a primary that has restarted or resigned needs a new one.
    if (record.epoch <= usedEpoch) {
      return () => this.#write(record, { epoch: this.#epochAfter(usedEpoch, view, record) });
    }
    // After a restart, a member with a longer log leads instead. Undefined until one has answered.
    const best = this.verifier.choose(record, isTick);
    if (best === undefined) {
      const isOverdue = waited("verify") >= refuseAfterMs && !record.unverified;
      return isOverdue ? () => this.#write(record, { unverified: true }) : undefined;
    }
    if (best !== record.members[0]) {
      return () => this.#write(record, { epoch: record.epoch + 1, members: ledBy(best, record) });
    }
    const leaseWaitMs = this.#leaseWaitMs();
    if (leaseWaitMs > 0) return () => this.#pause(leaseWaitMs);
    shard.lead(record, this.#previousPrimary);
    this.#previousPrimary = undefined;
    this.#configureLeader(view, shard.leader!, waited);
    return this.#planAsPrimary(view, record, shard.leader!, waited);
  }

  /** Returns how long a new term must wait until other hosts' read leases have expired, in ms. */
  #leaseWaitMs(): number {
    const { host, replicator } = this.#context;
    return replicator.reads.leases.termWaitMs(this.shard.number, host.now());
  }

  /**
   * Rewrites the record after a change of members has failed. That change might still take effect,
   * so this node confirms no other host's reads until there is a newer record.
   */
  #planRenewal(record: ShardRecord): PlacementChange | undefined {
    const { leases } = this.#context.replicator.reads;
    if (!leases.isChanging(this.shard.number)) return undefined;
    return () => this.#write(record, { unverified: record.unverified });
  }

  /**
   * Sets or clears the `lost` mark of this node's member, by whether the node still has that copy.
   */
  #planLostMark({ self }: PlacementView): PlacementChange | undefined {
    const { records } = this.#context;
    const record = records.get(this.shard.number);
    if (record === undefined || record.abandoned || records.isUnconfirmed(record)) return undefined;
    const own = record.members.find((it) => it.node === self);
    const lost = own?.copy !== this.shard.copy.id;
    if (own === undefined || lost === (own.lost ?? false)) return undefined;
    const members = record.members.map((it) =>
      it === own ? { ...it, lost: lost || undefined } : it
    );
    return () => this.#write(record, { members, unused: record.unused });
  }

  /** Plans a takeover from a failed primary. Backups take turns by their rank, so that few race. */
  #planAsBackup(
    view: PlacementView,
    record: ShardRecord,
    own: ShardMember,
    waited: WaitTimer,
  ): PlacementChange | undefined {
    const rank = takeoverRank(view, record);
    if (rank === undefined) return undefined;
    const areRecordsChanging = rank > 0 && this.#context.records.quietMs < takeoverStaggerMs;
    const staggerMs = areRecordsChanging ? busyStaggerMs : takeoverStaggerMs;
    if (waited(`takeover ${record.epoch}`) < rank * staggerMs) return undefined;
    const others = record.members.filter((it) => it !== own);
    // An unverified copy drops no member, since the others may have entries that it has lost.
    const members = this.shard.copy.isVerified
      ? nextShardMembers(view, record, own, others, [])
      : ledBy(own, record);
    const usedEpoch = Math.max(record.epoch, this.shard.copy.epoch);
    return () => this.#write(record, { epoch: this.#epochAfter(usedEpoch, view, record), members });
  }

  /**
   * Returns the epoch for this node's next term, normally the next one.
   *
   * After a restart, both this copy and the record may come from an old disk, and an absent member
   * may know later epochs. Reusing one would make two different logs seem to match. In that case, a
   * random number of epochs is skipped.
   */
  #epochAfter(usedEpoch: number, view: PlacementView, { members }: ShardRecord): number {
    const isAbsent = ({ node }: ShardMember): boolean =>
      node !== view.self && view.stateOf(node) !== "up";
    if (this.shard.copy.isVerified || !members.some(isAbsent)) return usedEpoch + 1;
    return usedEpoch + skippedEpochs.least +
      Math.floor(this.#context.host.random() * skippedEpochs.range);
  }

  /** Gives a running primary its learners and limits. This needs no write. */
  #configureLeader(
    view: PlacementView,
    leader: ShardLeader,
    waited: WaitTimer,
  ): void {
    const { shard } = this;
    const record = shard.record!;
    const wanted = wantedHosts(view);
    const isUp = (node: string) => view.stateOf(node) === "up";
    leader.setMinCopies(
      requiredCopies(record, view.minCopies),
      (backups) => spansDatacenters(view, [view.self, ...backups.map((it) => it.node)]),
    );
    shard.needsCopy = needsCopy(view, record);
    const learners = [...wanted, ...substituteHosts(view, shard, this.#context.replicator)];
    leader.setLearners(learners.filter((node) => node !== view.self && isUp(node)));
    const expected = wanted.filter((node) => isRunning(view.stateOf(node)));
    shard.mayLead ||= !record.unused && hasFirstBackups(view, record);
    const problem = shortage(view, record);
    // Appends wait for missing copies, unless even all running hosts would be too few.
    const isHopeless = problem !== undefined && !canCommit(view, record, expected);
    if (isHopeless && waited("copies") >= refuseAfterMs) {
      shard.refusal ??= new MycnetError("unavailable", `${shard.label} ${problem}`, {
        remedy: "Nothing was changed. Start the stopped nodes first: no copy can be replaced " +
          "while `mycnet status` shows a lost quorum. With a lower minCopies or minDatacenters, " +
          "one more failure could lose changes.",
      });
    } else {
      shard.refusal = undefined;
    }
    this.#context.replicator.snapshots.start(shard, isUp);
    this.#context.replicator.flushLater(shard);
  }

  /** Plans a change of the backups, or else a change of the record's flags, or else a handover. */
  #planAsPrimary(
    view: PlacementView,
    record: ShardRecord,
    leader: ShardLeader,
    waited: WaitTimer,
  ): PlacementChange | undefined {
    const [own, ...recorded] = record.members;
    const backups = recorded.map((it) => markIfLost(it, leader));
    const members = nextShardMembers(view, record, own, backups, leader.caughtUp);
    const areMembersChanged = !areSameCopies(members, record.members);
    const successor = successorOf(view, record);
    this.canHandOver = successor !== undefined;
    // `hasProposal`: a write that adds a learner may or may not have happened, so it is repeated.
    const isNewChange = areMembersChanged && !leader.hasProposal;
    if (isNewChange && this.#postponeMembers(view, record, leader, members, waited)) {
      return undefined;
    }
    if (areMembersChanged || leader.hasProposal || record.unverified) {
      return () => {
        leader.propose(members);
        if (leader.hasProposal) this.#context.host.mark?.("shard.copyProposed");
        return this.#write(record, { members });
      };
    }
    return this.#planFlags(view, record) ?? this.#planHandover(record, leader, successor);
  }

  /** Returns true if the change to these members should wait for a later step. */
  #postponeMembers(
    view: PlacementView,
    record: ShardRecord,
    leader: ShardLeader,
    members: ShardMember[],
    waited: WaitTimer,
  ): boolean {
    // A new shard waits briefly for its other learners, so that one write adds all first backups.
    const hasNeverHadBackups = record.peak === 1;
    const awaitsLearners = hasNeverHadBackups && members.length - 1 < [...leader.followers].length;
    if (awaitsLearners && waited("backups") < gatherMs) return true;
    const isUrgent = record.unverified || this.canHandOver || this.#wantsNewerHost ||
      view.stateOf(view.self) !== "up";
    return !isUrgent && this.#dropWait.postponeIfIdle(members);
  }

  /** Plans the primary's update of `unused`, `epochOffset`, `leaderTurn` or `preferred`. */
  #planFlags(view: PlacementView, record: ShardRecord): PlacementChange | undefined {
    // Any write clears `unused`, which lets a new shard answer (first_backups.ts).
    if (record.unused && hasFirstBackups(view, record)) return () => this.#write(record, {});
    // After the restore of a backup, programs must see higher epochs than before. Only a new term
    // can change the epoch that they see, so the node hands over to itself.
    const isBelowFloor = (record.epochOffset ?? 0) < this.#context.records.epochFloor;
    if (isBelowFloor) return () => this.#handOver(record, record.members[0]);
    if (record.leaderTurn !== undefined && this.#context.shouldSpread) {
      return () => this.#write(record, { leaderTurn: undefined });
    }
    const preferred = this.#preferredHost(record);
    return preferred === record.preferred ? undefined : () => this.#write(record, { preferred });
  }

  /** A handover needs the term's first entry committed, and a successor that has answered in it. */
  #planHandover(
    record: ShardRecord,
    leader: ShardLeader,
    successor: ShardMember | undefined,
  ): PlacementChange | undefined {
    if (successor === undefined || this.shard.copy.commit < leader.start) return undefined;
    if (leader.progressOf(successor.node)?.copy !== successor.copy) return undefined;
    if (this.moveWait.postponeIfBusy(this.#wantsNewerHost)) return undefined;
    return () => this.#handOver(record, successor);
  }

  /** True while work waits for a newer host. */
  get #wantsNewerHost(): boolean {
    return this.#context.host.now() - this.#newerHostRequestedMs < newerHostRequestMs;
  }

  /** Returns the host that the record should prefer. */
  #preferredHost(record: ShardRecord): string | undefined {
    const context = this.#context;
    const view = this.#baseView!;
    const newer = this.#wantsNewerHost ? newerHost(view, record, context) : undefined;
    const preferred = newer ?? record.preferred;
    const isKept = preferred && keepsPreference(view, { ...record, preferred }, context);
    return isKept ? preferred : undefined;
  }

  /** Lets the work in progress finish, so that none of it runs twice, and names the successor. */
  async #handOver(record: ShardRecord, successor: ShardMember): Promise<boolean> {
    const { shard } = this;
    try {
      await this.finishWork();
      this.#context.host.mark?.("shard.handingOver");
      const members = ledBy(successor, record);
      const epoch = record.epoch + 1;
      return await this.#write(record, { epoch, handover: epoch, members });
    } finally {
      if (shard.leader?.epoch === record.epoch) shard.resign("the shard is moving");
    }
  }

  /** A change that only waits. It reports success, so that the next step follows at once. */
  async #pause(ms: number): Promise<boolean> {
    await this.#context.host.sleep(Math.ceil(ms), this.#context.signal);
    return true;
  }

  /** True if the store has no later record, as far as this node knows. */
  #isLatest({ version }: ShardRecord): boolean {
    const { records } = this.#context;
    const stored = records.get(this.shard.number);
    return stored?.version === version && !records.isUnconfirmed(stored);
  }

  /**
   * Announces a change of members to the read leases. Returns how long it must wait for them, in
   * ms.
   */
  #announceToLeases({ members }: Partial<ShardRecord>): number {
    const { host, replicator } = this.#context;
    const { number, record } = this.shard;
    if (members === undefined || record === undefined) return 0;
    return replicator.reads.leases.beginChange(number, members, host.now());
  }

  /** Stores a changed record, with its transient flags cleared. Returns false if it is outdated. */
  async #write(record: ShardRecord, change: Partial<ShardRecord>): Promise<boolean> {
    const { records, signal } = this.#context;
    // A change of members waits for other hosts' read leases. It loops, as a timer may fire early.
    while (this.#isLatest(record)) {
      const leasedMs = this.#announceToLeases(change);
      if (leasedMs === 0) break;
      this.#context.host.mark?.("shard.awaitingLeases");
      await this.#pause(leasedMs);
    }
    if (!this.#isLatest(record)) return false;
    const next = {
      ...record,
      unverified: undefined,
      doubted: undefined,
      unused: undefined,
      ...change,
      version: records.versionAfter(record),
    };
    if (next.epoch > record.epoch && records.epochFloor > (record.epochOffset ?? 0)) {
      next.epochOffset = records.epochFloor;
    }
    const peak = Math.max(next.peak, next.members.length);
    return await records.write(this.shard.number, { ...next, peak }, signal);
  }
}

/** Marks a backup as lost if it has another copy than the record names, or needs a snapshot. */
function markIfLost(backup: ShardMember, leader: ShardLeader): ShardMember {
  const { copy = backup.copy, needsSnapshot = false } = leader.progressOf(backup.node) ?? {};
  return copy === backup.copy && !needsSnapshot ? backup : { ...backup, lost: true };
}

function areSameCopies(a: readonly ShardMember[], b: readonly ShardMember[]): boolean {
  return a.length === b.length && a.every(({ copy }) => b.some((it) => it.copy === copy));
}

/** Returns a record's members with one of them as the primary. */
function ledBy(primary: ShardMember, { members }: ShardRecord): ShardMember[] {
  return [primary, ...members.filter((it) => it !== primary)];
}

/**
 * Returns `ShardPlacer.dependence`: undefined if the other members can commit without this node.
 */
function dependenceOn(view: PlacementView, record: ShardRecord): ShardPlacer["dependence"] {
  const sufficeWithoutSelf = (hosts: readonly { node: string }[]): boolean => {
    const nodes: string[] = [];
    // One by one, because asking for a host's state starts to monitor it.
    for (const { node } of hosts) {
      if (node !== view.self && view.stateOf(node) === "up") nodes.push(node);
      if (canCommit(view, record, nodes)) return true;
    }
    return false;
  };
  if (sufficeWithoutSelf(record.members.filter((it) => !it.lost))) return undefined;
  return sufficeWithoutSelf(view.ranked) ? "replaceable" : "irreplaceable";
}
