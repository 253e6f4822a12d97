/**
 * Release 2 adds `authorize` functions. A forbidden client gets no answer from any node, before,
 * during and after that deploy, nor after a rollback.
 */
import { asClient } from "../../../../testing.ts";
import { hostAll, requests, room } from "../../gateway/guarded_app.ts";
import type { Life } from "../life.ts";
import type { Workload } from "../workload.ts";

export function authorize(life: Life): Workload {
  const { sim, cluster } = life;
  let checks = 0;
  const releases = new Map<string, number>();
  return {
    retired: ["letters"], // A queue is a service only while it has the function.
    host(node, release) {
      releases.set(node.id, release);
      if (release === 1) return hostAll(node);
      hostAll(node, ({ client }) => client.name === "ada");
    },
    async request(node, id) {
      await node.session(room, id).say(1);
      const bob = asClient(node, { name: "bob" });
      for (const [kind, request] of Object.entries(requests)) {
        // Not awaited: a request that waits for a server with the function would hold up a drain.
        request(bob, id).then(() => sim.fail(`the ${kind} of ${id} answered bob`), () => {});
      }
    },
    async check(node) {
      if (cluster.hosts.some((it) => releases.get(it.value.id) === 1)) return [];
      const key = `check-${checks++}`;
      await node.session(room, key).say(1);
      const ada = asClient(node, { name: "ada" });
      const answers = await Promise.allSettled(Object.values(requests).map((it) => it(ada, key)));
      return answers.flatMap((it) => it.status === "rejected" ? [`ada got ${it.reason}`] : []);
    },
  };
}
