/** A lock with rising fencing tokens, and an election that has exactly one leader. */
import { once } from "node:events";
import type { Node } from "../../../../mod.ts";
import type { Life } from "../life.ts";
import { failovers, type Workload } from "../workload.ts";
import { sleep } from "../watch.ts";

export function locks(life: Life): Workload {
  const { cluster, sim } = life;
  const leaders = new Set<Node>();
  let latest: { readonly node: Node; readonly lock: Awaited<ReturnType<Node["lock"]>> } | undefined;
  return {
    failoverMs: failovers.lease,
    host(node) {
      node.elect("chair", async ({ signal }) => {
        life.startsWork(node, "to lead");
        leaders.add(node);
        if (!signal.aborted) await once(signal, "abort");
        leaders.delete(node);
      });
    },
    async request(node, id) {
      await using lock = await node.lock("door", { wait: "20s" });
      if (!lock.held) throw new Error("the lock was lost before it was granted");
      if (latest !== undefined) {
        if (latest.lock.epoch >= lock.epoch) sim.fail(`the fencing token of ${id} has not risen`);
        const isShared = cluster.isServing(latest.node) && latest.lock.held;
        if (isShared) sim.fail(`${latest.node.id} and ${node.id} both hold the lock`);
      }
      latest = { node, lock };
      await sleep(200);
      lock.signal.throwIfAborted();
    },
    async check(node) {
      await using _free = await node.lock("door", { wait: "1s" });
      const ids = [...leaders].filter((it) => cluster.isServing(it)).map((it) => it.id);
      return ids.length === 1 ? [] : [`the leaders are [${ids}]`];
    },
  };
}
