/**
 * Tells when a read should give up on an unreachable host, and ask a _stand-in_: another host with
 * an in-sync copy. The read then need not wait for the failover.
 */
import {
  type Deadlines,
  type Identity,
  type LogRoutes,
  type Peers,
  withoutCallContext,
} from "../../../../core/mod.ts";
import { readableCopies } from "../../../shared/shards/local_reads.ts";

/** How often a read that waits for its answer looks at the link, in ms. */
const checkMs = 250;

interface StandInDependencies {
  readonly deadlines: Deadlines;
  readonly identity: Identity;
  readonly peers: Peers;
}

/** True for this node, and for one with a link that responds. */
export function isReachable({ identity, peers }: StandInDependencies, node: string): boolean {
  return node === identity.self.id || peers.link(node)?.usable === true;
}

/**
 * Calls `giveUp` once the read's host is unreachable, and each shard has a copy that is reachable.
 */
export function watchForStandIns(
  dependencies: StandInDependencies,
  read: { readonly routes: LogRoutes; readonly node: string; readonly shards: readonly number[] },
  giveUp: () => void,
): Disposable {
  const { deadlines, peers } = dependencies;
  const { routes, node, shards } = read;
  const canReach = (it: string): boolean => isReachable(dependencies, it);
  const check = (): void => {
    if (!canReach(node)) {
      const copies = shards.map((it) => readableCopies(routes, it));
      if (copies.every((it) => it.some(canReach))) return giveUp();
      for (const other of new Set(copies.flat())) {
        if (other === node || canReach(other)) continue;
        withoutCallContext(() => peers.connect(other)).catch(() => {}); // The next check dials again.
      }
    }
    timer = deadlines.add(checkMs, check);
  };
  let timer = deadlines.add(checkMs, check);
  return { [Symbol.dispose]: () => timer.cancel() };
}
