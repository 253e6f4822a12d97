/**
 * Gives a shard a usable record in three cases: the shard is new, all its copies are lost, or the
 * coordination store was restored from a backup.
 *
 * A restored record may name members that are no longer in sync. But every record was written by a
 * member of the previous record, which saved it on its own disk before acting on it. So:
 * - A host that knows a later record writes that one back.
 * - A restored record is confirmed once all its members report that they know no later one.
 *
 * A shard that restarts without its members begins a new _history_, identified by its `lineage`.
 *
 * These flags of a record matter here:
 * - `restored`: a host has written it back, and it is not confirmed yet.
 * - `unused`: the shard is new and has answered nothing, so a restart loses nothing.
 * - `unrecorded`: it stands in for a record that the restore may have lost, until an operator acts.
 * - `abandoned`: an operator has accepted the loss of all members. The host with the latest of
 *   the remaining copies then _claims_ the shard.
 *
 * `plan` tries these in order: write a later known record back, claim an abandoned shard, create a
 * missing record, confirm a restored one, and restart a lost shard empty. The _known_ record is the
 * one that this host has adopted, and the _stored_ one is what the store has now. A _report_ is a
 * host's answer to an _inquiry_: its copy's id, the end of its log, and its known record's version.
 */
import {
  isRunning,
  type PlacementView,
  type ShardRecord,
  type ShardReport,
} from "@mycnet/protocols/replication";
import { lineageAfterLoss } from "../../../shared/shards/lineage.ts";
import type { PlacementChange, PlacementContext, WaitTimer } from "./context.ts";
import { hasFirstBackups } from "./first_backups.ts";
import { randomId, type Shard } from "../shard/shard.ts";

/**
 * How much longer each further host waits before it creates a shard, in ms. The first one may have
 * hundreds to create, and a second creator would only race it, and then hand the shard over.
 */
const createStaggerMs = 5000;
/** The same for a shard that has lost its copies, and starts again empty. */
const restartStaggerMs = 1000;
/** After a restore, the time that hosts get to put a missing record back, in ms. */
const restoreMs = 3000;
/**
 * After an accepted loss, the new history skips this many sequence numbers per epoch. A stored
 * state is identified only by its sequence number, so the new history must reuse none of the old.
 */
const historyGap = 1_000_000_000;

/** What a shard's new history starts from. */
type Origin = "emptyState" | "ownCopy";

/** True if the record that a host knows is later than the one in the coordination store. */
function isLater(known: ShardRecord, stored: ShardRecord | undefined): boolean {
  // A placeholder's version means nothing, and any real record is better.
  if (stored?.unrecorded) return !known.unrecorded;
  return known.version > (stored?.version ?? 0);
}

/** Compares the ends of two logs as Raft does: by epoch, and then by sequence number. */
function hasLaterLog(a: ShardReport, b: ShardReport): boolean {
  return a.lastEpoch === b.lastEpoch ? a.last > b.last : a.lastEpoch > b.lastEpoch;
}

/** Plans the changes of a shard whose record is missing, unconfirmed or without copies. */
export class ShardRecovery {
  readonly #context: PlacementContext;
  readonly #shard: Shard;
  readonly #reports = new Map<string, ShardReport>();
  /** The record that the reports were asked for. */
  #inquiredRecord: ShardRecord | undefined;
  /** The copy with which this node last tried to create the shard. */
  #createdCopy: number | undefined;

  constructor(context: PlacementContext, shard: Shard) {
    this.#context = context;
    this.#shard = shard;
  }

  /** Takes a host's answer to an inquiry. */
  handleReport(node: string, report: ShardReport): void {
    if (this.#inquiredRecord === undefined) return;
    this.#reports.set(node, report);
    this.#context.planLater(this.#shard);
  }

  /** Returns the change that this node should make now, if any. */
  plan(
    view: PlacementView,
    waited: WaitTimer,
    isTick: boolean,
  ): PlacementChange | undefined {
    const { records, signal, definition } = this.#context;
    const { number, record: known } = this.#shard;
    const stored = records.get(number);
    if (known !== undefined && isLater(known, stored)) {
      return () => records.write(number, { ...known, restored: true }, signal);
    }
    if (stored?.abandoned) return this.#planClaim(view, stored, isTick);
    if (view.stateOf(view.self) !== "up") return undefined;
    if (stored === undefined) return this.#planCreation(view, waited);
    if (stored.unrecorded) return undefined;
    if (records.isUnconfirmed(stored)) return this.#planConfirmation(view, stored, isTick);
    // All members are marked as lost. If this node still has its copy, it clears its mark instead.
    const own = stored.members.find((it) => it.node === view.self);
    const mayRestartEmpty = definition.ifLost === "empty" || stored.unused;
    if (!mayRestartEmpty || own?.copy === this.#shard.copy.id) return undefined;
    const isDue = this.#isOwnTurn(view, waited("empty"), restartStaggerMs);
    return isDue ? () => this.#startAsOnlyMember(view, "emptyState") : undefined;
  }

  #planCreation(view: PlacementView, waited: WaitTimer): PlacementChange | undefined {
    const { records } = this.#context;
    const isFirstShard = this.#shard.number === 0;
    // The record of shard 0 fixes the number of shards, so the others wait for it.
    if (!isFirstShard && records.get(0) === undefined) return undefined;
    const awaitHostsMs = isFirstShard ? this.#context.awaitHostsMs : 0;
    const wasStoreRestored = records.recovery > 0;
    const delayMs = wasStoreRestored ? restoreMs : awaitHostsMs;
    const isDue = this.#isOwnTurn(view, waited("create") - delayMs, createStaggerMs);
    return isDue ? () => this.#create(view) : undefined;
  }

  /**
   * Creates a shard again whose only host went down before it answered anything. That host would
   * have to change the record before it could answer, so it is safe even if it is merely cut off.
   */
  planForUnused(
    view: PlacementView,
    { unused, members }: ShardRecord,
    waited: WaitTimer,
  ): PlacementChange | undefined {
    if (!unused || view.stateOf(view.self) !== "up") return undefined;
    if (members.some((it) => isRunning(view.stateOf(it.node)))) return undefined;
    const isDue = this.#isOwnTurn(view, waited("unused") - restartStaggerMs, restartStaggerMs);
    return isDue ? () => this.#startAsOnlyMember(view, "emptyState") : undefined;
  }

  /** True once each running host that ranks above this one has had `staggerMs` to act. */
  #isOwnTurn(view: PlacementView, waitedMs: number, staggerMs: number): boolean {
    let dueMs = 0;
    for (const { node } of view.ranked) {
      if (node === view.self) return waitedMs >= dueMs;
      const state = view.stateOf(node);
      if (state === "up" || state === "unknown") dueMs += staggerMs;
      if (dueMs > waitedMs) break;
    }
    return false;
  }

  /** Confirms a restored record, once no member knows a later one. */
  #planConfirmation(
    view: PlacementView,
    stored: ShardRecord,
    isTick: boolean,
  ): PlacementChange | undefined {
    const { records, signal, definition } = this.#context;
    const members = stored.members.filter((it) => !it.lost);
    const reports = this.#collectReports(view, stored, members.map((it) => it.node), isTick);
    if (reports === undefined) return undefined;
    const isLatest = members.every((member) => {
      const { version, copy } = reports.get(member.node)!;
      // A member that has lost its disk may have forgotten a later record.
      const hasLostDisk = version <= 0 && copy !== member.copy &&
        definition.durability !== "memory";
      return version <= stored.version && !hasLostDisk;
    });
    if (!isLatest) return undefined;
    const next = { ...stored, restored: undefined, version: records.versionAfter(stored) };
    return () => records.write(this.#shard.number, next, signal);
  }

  /** Restarts an abandoned shard here, if no running host has a more recent copy. */
  #planClaim(
    view: PlacementView,
    stored: ShardRecord,
    isTick: boolean,
  ): PlacementChange | undefined {
    const reports = this.#collectReports(view, stored, this.#claimants(view), isTick);
    if (reports === undefined || reports.size === 0) return undefined;
    const latest = reports.values().reduce((best, it) => hasLaterLog(it, best) ? it : best);
    if (latest !== reports.get(view.self)) return undefined;
    const origin = latest.copy === 0 ? "emptyState" : "ownCopy";
    return () => this.#startAsOnlyMember(view, origin);
  }

  /**
   * Returns the hosts that may restart an abandoned shard. The first wins a tie. A stopping or
   * leaving host may have the latest copy, so it counts too, provided that some host stays to take
   * over.
   */
  #claimants(view: PlacementView): string[] {
    const nodes = view.ranked.map((it) => it.node);
    const staying = nodes.filter((it) => ["up", "unknown"].includes(view.stateOf(it)));
    if (staying.length === 0) return [];
    const departing = nodes.filter((it) => ["stopping", "leaving"].includes(view.stateOf(it)));
    return [...staying, ...departing];
  }

  /** Returns the report of each node, in their order, or undefined while some are missing. */
  #collectReports(
    { self }: PlacementView,
    stored: ShardRecord,
    nodes: readonly string[],
    isTick: boolean,
  ): Map<string, ShardReport> | undefined {
    const { records, replicator } = this.#context;
    const isNew = this.#inquiredRecord !== stored;
    if (isNew) this.#reports.clear();
    this.#inquiredRecord = stored;
    this.#reports.set(self, this.#shard.report(records.recovery));
    if (isNew || isTick) {
      for (const node of nodes) {
        if (node !== self) replicator.send(node, { kind: "inquiry", shard: this.#shard.number });
      }
    }
    const reports = new Map<string, ShardReport>();
    for (const node of nodes) {
      const report = this.#reports.get(node);
      // A report counts only if its host has seen the same restore of the store as this one.
      if (report?.recovery !== records.recovery) return undefined;
      reports.set(node, report);
    }
    return reports;
  }

  /** Creates a shard that has no record: empty, or as lost if it may have had data. */
  async #create(view: PlacementView): Promise<boolean> {
    const { host, records, signal, definition } = this.#context;
    const { number } = this.#shard;
    const mayHaveHadData = definition.durability === "disk" && await records.mayLackRecords(signal);
    if (records.get(number) !== undefined) return false;
    if (!mayHaveHadData) return await this.#startAsOnlyMember(view, "emptyState");
    // A placeholder. Its only member is lost, so the shard reports a loss and does not start empty.
    return await records.write(number, {
      version: 1,
      epoch: 1,
      lineage: randomId(host),
      members: [{ node: view.self, copy: randomId(host), lost: true }],
      peak: 1,
      unrecorded: true,
      ...this.#definedFields,
    }, signal);
  }

  /** The fields that each new record takes from the log's definition. */
  get #definedFields(): Pick<ShardRecord, "shards" | "durability" | "partitioned"> {
    const { shards, durability, partitioned } = this.#context.definition;
    return { shards, durability, ...partitioned && { partitioned: true } };
  }

  /** Gives this node's copy a new history, and stores a record with it as the only member. */
  async #startAsOnlyMember(view: PlacementView, origin: Origin): Promise<boolean> {
    const { host, records, replicator, signal, definition } = this.#context;
    const shard = this.#shard;
    const stored = records.get(shard.number);
    const epoch = Math.max(stored?.epoch ?? 0, shard.copy.epoch) + 1;
    // An abandoned record may be from an old backup of the store, and the shard used since.
    const wasUsed = stored !== undefined && (!stored.unused || stored.abandoned === true);
    const awaitsFirstBackups = !wasUsed && !hasFirstBackups(view, { epoch, peak: 1, unused: true });

    // An earlier write that failed may still take effect, so a retry must name the same copy.
    const isRetry = stored === undefined && shard.copy.id === this.#createdCopy;
    const { id, lineage } = isRetry ? shard.copy : await this.#startHistory(origin, epoch, wasUsed);
    this.#createdCopy = stored === undefined ? id : undefined;
    const hasChangedMeanwhile = records.get(shard.number) !== stored || shard.copy.id !== id;
    if (hasChangedMeanwhile) return false;

    // The lost copies may have granted a read lease, which the new term must wait out.
    if (stored !== undefined) replicator.reads.leases.recall(host.now());
    const isNewLog = stored === undefined && shard.number === 0;
    const isWritten = await records.write(shard.number, {
      version: records.versionAfter(stored),
      epoch: Math.max(epoch, shard.copy.epoch + 1),
      epochOffset: Math.max(stored?.epochOffset ?? 0, records.epochFloor) || undefined,
      lineage,
      members: [{ node: view.self, copy: id }],
      peak: 1,
      unused: awaitsFirstBackups || undefined,
      leaderTurn: isNewLog ? this.#context.newLeaderTurn : stored?.leaderTurn,
      ...this.#definedFields,
    }, signal);
    if (isWritten && wasUsed) {
      host.log.warn("Restarted a shard whose in-sync copies were lost.", {
        log: definition.name,
        shard: shard.number,
        from: origin === "ownCopy" ? "this node's older copy" : "an empty state",
      });
    }
    return isWritten;
  }

  /** Gives this node's copy a new history, and returns the ids of both. */
  async #startHistory(
    origin: Origin,
    epoch: number,
    wasUsed: boolean,
  ): Promise<{ id: number; lineage: number }> {
    const { host, replicator } = this.#context;
    const shard = this.#shard;
    const keepsCopy = origin === "ownCopy";
    const isLoss = wasUsed && replicator.isDurable;
    const lineage = isLoss ? lineageAfterLoss(randomId(host)) : randomId(host);
    const id = keepsCopy ? shard.copy.id : randomId(host);
    const { log } = shard.copy;
    if (keepsCopy) {
      shard.copy.commitTo(log.last);
      shard.advance();
      if (shard.isDelayed) await replicator.applyDelayed(shard);
    } else {
      replicator.snapshots.forget(shard);
      await shard.discard();
    }
    const gap = isLoss ? epoch * historyGap : 0;
    await shard.install(
      { id, lineage, sequence: shard.applied + gap, epoch: log.epochAt(shard.applied)! },
      () => !replicator.snapshots.isLoading(shard) && (!keepsCopy || shard.copy.id === id),
    );
    return { id, lineage };
  }
}
