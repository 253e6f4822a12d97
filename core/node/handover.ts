/** Runs the handovers of all plugins for a node that leaves the cluster or is removed from it. */
import { textOf } from "@mycnet/protocols/text";
import type { HandoverHook } from "../contracts/node.ts";
import { type Host, raceTimeout } from "../kernel/host.ts";

/** How long a node that leaves has for its handover, in ms. */
export const leaveHandoverMs = 5000;
/** How long a removal waits for the handover, in ms. The node may be hostile. */
export const removalHandoverMs = 2000;
/** The part of the timeout that is reserved for a hook to report why it failed, in ms. */
const graceMs = 600;

/**
 * Hands over what the cluster needs of a node. It takes at most `timeoutMs`, and never rejects.
 * @returns the reason if the cluster still depends on the node.
 */
export async function handOver(
  host: Host,
  hooks: Iterable<HandoverHook>,
  node: string,
  timeoutMs: number,
): Promise<string | undefined> {
  const all = Promise.all([...hooks].map((hook) => hook(node, timeoutMs - graceMs).catch(textOf)));
  const late = () => [`the handover took longer than ${timeoutMs} ms`];
  return (await raceTimeout(host, timeoutMs, all, late)).find((it) => it !== undefined);
}
