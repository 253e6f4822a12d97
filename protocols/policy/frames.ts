/** Says for each frame type whether a confined node needs a rule to send it. */
import type { MessageTypeName } from "../frame/types.ts";

/**
 * - `membership`: every node needs it to stay in the cluster.
 * - `checked`: its handler asks the policy about the service, topic, type or memory that it names.
 * - `named`: a confined node needs its name or its class in `send`.
 */
export type FrameAccess = "membership" | "checked" | "named";

/** The link's own frames reach no handler, and are not listed. */
export const frameAccess: Readonly<
  Record<Exclude<MessageTypeName, `link.${string}`>, FrameAccess>
> = {
  "consensus.message": "named",
  "replication.log": "named",
  "transaction.prepare": "named",
  "transaction.commit": "named",
  "transaction.abort": "named",
  "shards.batch": "checked",
  "shards.status": "checked",
  "spore.exchange": "checked",
  "metadata.sync": "named",
  "service.call": "checked",
  "query": "named",
  "query.result": "named",
  "service.directory": "membership",
  "service.message": "named",
  "certificate.renew": "membership",
  "node.removals": "membership",
  "node.upkeep": "named",
  "node.members": "membership",
  "node.views": "named",
  "sessions.data": "checked",
  "topic.feed": "checked",
  "custom": "named",
  "resource.allocation": "named",
  "memory.control": "checked",
  "memory.chunk": "checked",
  "memory.check": "checked",
  "memory.receipt": "checked",
  "memory.end": "checked",
  "health.report": "named",
  "heartbeat": "named",
  "bulk.data": "named",
  "relay.dial": "checked",
  "relay.arrive": "membership",
  "relay.reach": "membership",
};

/** True for a message that a confined node sends like any other node of its type. */
export function isShared(frame: string, route: string | undefined): boolean {
  // Devices are the nodes whose clocks are most often wrong.
  return sharedFrames.has(frame) || (frame === "node.views" && route === "clock");
}

const sharedFrames: ReadonlySet<string> = new Set(
  Object.entries(frameAccess).filter(([, access]) => access !== "named").map(([name]) => name),
);
