/** A partitioned type. Each partition's index must agree with its listing. */
import { z } from "zod";
import { defineSession, type Node } from "../../../../mod.ts";
import type { Life } from "../life.ts";
import type { Workload } from "../workload.ts";

const note = defineSession("note", {
  version: 1,
  shards: 2,
  partitioned: true,
  state: z.object({ isWritten: z.boolean() }),
  methods: { write: { input: z.void(), output: z.void() } },
  indexes: { written: { on: ["isWritten"] } },
});
const tenants = ["acme", "bolt", "core"];

export function partitions(life: Life): Workload {
  const ledger = life.ledgers.open("restore");
  const find = async (node: Node, tenant: string, id: string, beganMs: number) => {
    const written = node.sessions(note).partition(tenant).index("written", { isWritten: true });
    const { items } = await written.page({ limit: 1000 });
    const isFound = items.some((it) => it.key === `${tenant}/${id}`);
    if (!isFound) life.wrongAnswer(`the index of ${tenant} on ${node.id} lacks ${id}`, beganMs);
  };
  return {
    host(node) {
      node.host(note, {
        create: () => ({ isWritten: false }),
        write: (_, { state }) => void (state.isWritten = true),
      });
    },
    async request(node, id) {
      const beganMs = life.sim.now;
      const tenant = life.sim.random.pick(tenants);
      await node.session(note, `${tenant}/${id}`).write();
      ledger.acknowledge(id);
      life.load.everywhere(`the read after ${id}`, (it) => find(it, tenant, id, beganMs));
      await find(node, tenant, id, beganMs);
    },
    async check(node) {
      const ids: string[] = [];
      const problems: string[] = [];
      for (const tenant of tenants) {
        const own = node.sessions(note).partition(tenant);
        const listed = await Array.fromAsync(own.list(), (it) => it.key.slice(tenant.length + 1));
        const indexed = await own.index("written", { isWritten: true }).count();
        if (indexed !== listed.length) {
          problems.push(`${tenant} has ${indexed} of ${listed.length} entries`);
        }
        ids.push(...listed);
      }
      return [...problems, ...ledger.compare(ids)];
    },
  };
}
