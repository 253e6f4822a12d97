/**
 * Marks a memory-only shard's copies as lost when all were on nodes that will not return.
 *
 * A member that restarts marks its own copy as lost. An ephemeral member, such as a replaced pod,
 * never restarts, so the shard would wait forever. Another host marks the copies instead. That host
 * may merely be cut off from the members, so it takes two steps:
 * 1. It sets `doubted` in the shard's record. Any running member clears that flag.
 * 2. If the flag stays, it marks all copies as lost.
 *
 * A member that was cut off from the coordination store removes its mark when it returns, unless
 * the shard has been restarted by then.
 */
import type { PlacementView, ShardRecord } from "@mycnet/protocols/replication";
import type { PlacementChange, PlacementContext, WaitTimer } from "./context.ts";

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
  waited: WaitTimer,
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
