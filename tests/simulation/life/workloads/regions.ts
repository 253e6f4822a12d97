/** The hot standby of the memory guide. The region holds the ids of its requests as text. */
import assert from "node:assert/strict";
import { z } from "zod";
import { memoryChanged } from "../../../../core/mod.ts";
import { defineService, type Node } from "../../../../mod.ts";
import type { Life } from "../life.ts";
import { failovers, type Workload } from "../workload.ts";

const tickets = defineService("tickets", {
  version: 1,
  methods: {
    sell: { input: z.string(), output: z.void() },
    sold: { input: z.void(), output: z.string() },
  },
});

const soldAnyway = new Error("a failure after the sale");

/** Each release of the application asks for a larger region. */
function host(life: Life, node: Node, release: number): void {
  const options = {
    bytes: 65_536 * release,
    requireBackup: true,
    ifLost: "empty",
  } as const;
  node.hostRegion("tickets", options, (region) => {
    const { bytes } = region;
    assert.ok(bytes.length >= options.bytes);
    const append = (id: string) => bytes.set(new TextEncoder().encode(` ${id}`), bytes.indexOf(0));
    const read = () => new TextDecoder().decode(bytes.slice(0, bytes.indexOf(0)));
    node.serve(tickets, {
      async sell(id) {
        life.startsWork(node, id);
        const undone = region.update(() => {
          append(id);
          throw new Error("a failed first attempt");
        });
        const discarded = region.run(() => append(id), { discard: true });
        const kept = region.run(() => {
          append(id);
          throw soldAnyway;
        }).catch((error) => {
          if (error !== soldAnyway) throw error;
        });
        await Promise.all([assert.rejects(undone), discarded, kept]);
      },
      sold: () => region.run(read),
    });
  });
}

export function regions(life: Life): Workload {
  const ledger = life.ledgers.open("unsaved", "crash");
  // After a fault of one holder, the other has the only copy until it finds a backup.
  life.sim.onMark((name, node) => {
    if (name === "memory.takenOver") ledger.noteOnlyCopy(node.name);
  });
  const followBackups = (node: Node) =>
    life.sim.nodes.find((it) => it.name === node.id)!.host.on(memoryChanged, ({ type }) => {
      if (type === "memory_alone" && life.isDisturbed) ledger.noteOnlyCopy(node.id);
      if (type === "memory_backed") ledger.noteOnlyCopy(undefined);
    });
  const sold = async (node: Node) => (await node.client(tickets).sold()).split(" ");
  return {
    failoverMs: failovers.lease,
    host(node, release) {
      followBackups(node);
      host(life, node, release);
    },
    async request(node, id) {
      await node.client(tickets).sell(id);
      ledger.acknowledge(id);
      await ledger.read("the region", () => sold(node));
    },
    check: async (node) => ledger.compare(await sold(node)),
  };
}
