/** Tells a type that a deploy has retired from one whose hosts are down or restarting. */
import { type LogStatus, statedReason } from "../../../core/mod.ts";
import type { TypeShards } from "../shards/requests/type_shards.ts";

/** True if each node with an in-sync copy says that it has retired a type, and no other hosts it. */
export async function isRetired(log: LogStatus, shards: TypeShards): Promise<boolean> {
  const holders = new Set(log.shards.flatMap((it) => it.copies.map((copy) => copy.node)));
  for (const node of new Set([...holders, ...log.hosts])) {
    try {
      await shards.inspect(node);
      return false;
    } catch (error) {
      // Nothing removes a former host from the records of a retired type, so it may be long gone.
      if (holders.has(node) && statedReason(error) !== "type_retired") return false;
    }
  }
  return holders.size > 0;
}
