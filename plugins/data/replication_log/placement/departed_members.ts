/**
 * Marks a shard's copies as lost when they were all in the memory of nodes that will not return.
 *
 * A restarted member marks its own copy. An ephemeral one, such as a replaced pod, never does, so the
 * shard would wait for ever. Another host does it instead. But that host may merely be cut off from
 * the members, so it first asks them through the record: it sets `doubted`, which a running member
 * clears. A member that was cut off from the coordination store takes its mark back when it returns,
 * unless the shard has started again by then.
 */
import type { PlacementView, ShardRecord } from "@mycnet/protocols/replication";
import type { PlacementChange, PlacementContext } from "./context.ts";

/** How long a record must stay unchanged before it is doubted, in ms. This paces a host that is cut off. */
const quietMs = 5000;
/** How long the members have to clear `doubted`, in ms. */
const answerMs = 10_000;

/** Returns the next change, if no member of a memory-only shard is expected back. */
export function planForDepartedMembers(
  context: PlacementContext,
  shard: number,
  view: PlacementView,
  record: ShardRecord,
  waited: (what: string) => number,
): PlacementChange | undefined {
  const { records, signal } = context;
  if (record.durability !== "memory" || view.stateOf(view.self) !== "up") return undefined;
  const hasDeparted = (node: string): boolean =>
    view.stateOf(node) === "gone" && context.isRetired(node);
  if (!record.members.every((it) => it.lost || hasDeparted(it.node))) return undefined;
  const write = (change: Partial<ShardRecord>) => () =>
    records.write(shard, { ...record, ...change, version: records.versionAfter(record) }, signal);
  const unchangedMs = waited(`departure ${record.version}`);
  if (!record.doubted) return unchangedMs < quietMs ? undefined : write({ doubted: true });
  if (unchangedMs < answerMs) return undefined;
  return write({
    doubted: undefined,
    members: record.members.map((it) => ({ ...it, lost: true })),
  });
}
