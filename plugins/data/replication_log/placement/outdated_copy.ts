/**
 * Decides when a host deletes its copy of a shard of which it is no longer a member.
 *
 * The copy is out of date, but it would be the only data left if all members were lost. This node's
 * view of the record may be stale too. So before the deletion, the members themselves must report
 * that they have their copies and know no later record.
 */
import {
  datacenterCount,
  type PlacementView,
  type ShardMember,
  type ShardRecord,
  type ShardReport,
  spansDatacenters,
  wantedHosts,
} from "@mycnet/protocols/replication";
import { spansMachines } from "./machines.ts";
import type { PlacementChange, PlacementContext, WaitTimer } from "./context.ts";
import type { Shard } from "../shard/shard.ts";

/** How long a node keeps a copy that the shard no longer needs, in ms. */
const discardAfterMs = 30_000;
/** For how long a member's report counts, in ms. */
const reportMs = 5000;

/** Plans the deletion of one shard's copy on a host that is no member. */
export class OutdatedCopy {
  readonly #context: PlacementContext;
  readonly #shard: Shard;
  /** The last inquiry, with its answers by node. */
  #inquiry: { readonly sentMs: number; readonly reports: Map<string, ShardReport> } | undefined;

  constructor(context: PlacementContext, shard: Shard) {
    this.#context = context;
    this.#shard = shard;
  }

  /** Takes a member's answer to an inquiry. */
  handleReport(node: string, report: ShardReport): void {
    if (this.#inquiry === undefined) return;
    this.#inquiry.reports.set(node, report);
    this.#context.planLater(this.#shard);
  }

  /** Returns the deletion, once the copy is surplus or this node has no room for it. */
  plan(
    view: PlacementView,
    record: ShardRecord,
    waited: WaitTimer,
  ): PlacementChange | undefined {
    const shard = this.#shard;
    const needsItsRoom = this.#context.isOutOfRoom && !shard.isEmpty;
    const hasCopy = shard.copy.id !== 0;
    const isUnwanted = hasCopy && view.stateOf(view.self) === "up" &&
      !wantedHosts(view).includes(view.self);
    if (!needsItsRoom && !isUnwanted) return undefined;
    const members = record.members.filter((it) => !it.lost && view.stateOf(it.node) === "up");
    const mayDelete = needsItsRoom ? this.#mayEvict(view, members) : members.length >= view.copies;
    if (!mayDelete || waited("discard") < discardAfterMs) return undefined;
    const reports = this.#inquire(members);
    const isConfirmed = members.every(({ node, copy }) => {
      const report = reports.get(node);
      return report?.copy === copy && report.version <= record.version;
    });
    if (!isConfirmed) return undefined;
    return () => {
      this.#inquiry = undefined;
      this.#context.replicator.snapshots.forget(shard);
      return shard.discard().then(() => true);
    };
  }

  /**
   * True if this copy may be deleted to free disk space. All of these must hold:
   * - The members can commit without it.
   * - It has been replaced, or it is one of the copies that fill the disk.
   * - It is not the only copy outside the members' machine or datacenter.
   */
  #mayEvict(view: PlacementView, members: readonly ShardMember[]): boolean {
    const nodes = members.map((it) => it.node);
    if (nodes.length < Math.max(2, view.minCopies) || !spansDatacenters(view, nodes)) return false;
    if (this.#shard.copy.id === 0) return true; // Part of a snapshot restores nothing.
    const isReplaced = nodes.length >= view.copies;
    if (!isReplaced && !this.#context.hasGrown(this.#shard)) return false;
    const withSelf = [view.self, ...nodes];
    if (datacenterCount(view, nodes) === 1 && datacenterCount(view, withSelf) > 1) return false;
    return spansMachines(view.ranked, nodes) || !spansMachines(view.ranked, withSelf);
  }

  /** Returns the members' recent reports, and asks for new ones when those are too old. */
  #inquire(members: readonly ShardMember[]): ReadonlyMap<string, ShardReport> {
    const { host, replicator } = this.#context;
    if (this.#inquiry === undefined || host.now() - this.#inquiry.sentMs > reportMs) {
      this.#inquiry = { sentMs: host.now(), reports: new Map() };
      const shard = this.#shard.number;
      for (const { node } of members) replicator.send(node, { kind: "inquiry", shard });
    }
    return this.#inquiry.reports;
  }
}
