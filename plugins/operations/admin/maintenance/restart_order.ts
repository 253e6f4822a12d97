/** The order of the nodes in a rolling restart. */
import type { NodeReport } from "../../../../core/mod.ts";
import { failsCalls, runtimePrefix } from "./failing_calls.ts";

/**
 * Sorts the nodes. Those that a failed deploy has taken out come first, because no other node can be
 * spared until they are back. A drained node precedes those that wait for it for the same reason.
 * Those that fail their calls are repaired next, so that their code excuses no other node's.
 * Nodes that hold nothing precede the holders, so that broken code meets no data.
 * @param endsWithSelf true if the restart runs in `self`, and so cannot go on after it.
 */
export function inRestartOrder(
  nodes: readonly NodeReport[],
  self: string,
  endsWithSelf: boolean,
): readonly NodeReport[] {
  // The weightiest comes first.
  const reasonsToWait = (it: NodeReport): boolean[] => [
    !it.blocksDeploy,
    it.id === self && endsWithSelf,
    it.awaitsRedundancy === true,
    !failsCalls(it),
    it.id === self,
    it.holdings !== undefined,
  ];
  const rank = (node: NodeReport) =>
    reasonsToWait(node).reduce((sum, it) => 2 * sum + Number(it), 0);
  const ranked = nodes.toSorted((a, b) => rank(a) - rank(b));
  const mayAdvance = (it: NodeReport): boolean =>
    !it.awaitsRedundancy && !(it.id === self && endsWithSelf);
  return withServersAhead(ranked, mayAdvance);
}

/**
 * Moves half of a service's servers ahead of each node that only calls it. A new caller needs a new
 * server. The other half stays behind, because in a rollback that is the one which callers need.
 */
function withServersAhead(
  nodes: readonly NodeReport[],
  mayAdvance: (node: NodeReport) => boolean,
): NodeReport[] {
  const ordered: NodeReport[] = [];
  const visited = new Set<NodeReport>();
  const place = (node: NodeReport): void => {
    if (visited.has(node)) return;
    visited.add(node);
    const isOutOfService = node.blocksDeploy || node.state !== "ready";
    if (isOutOfService) return void ordered.push(node);
    for (const service of node.calls ?? []) {
      if (service.startsWith(runtimePrefix) || node.services.includes(service)) continue;
      const servers = nodes.filter((it) => it.services.includes(service));
      servers.filter(mayAdvance).slice(0, Math.ceil(servers.length / 2)).forEach(place);
    }
    ordered.push(node);
  };
  nodes.forEach(place);
  return ordered;
}
