/** Stores of both tiers, which every node watches. */
import { z } from "zod";
import type { Node } from "../../../../mod.ts";
import type { Ledger } from "../ledger.ts";
import type { Life } from "../life.ts";
import type { Workload } from "../workload.ts";
import { Watch } from "../watch.ts";

function storeWorkload(life: Life, tier: "primary" | "latent", ledger: Ledger): Workload {
  const notesOf = (node: Node) => node.store(`${tier}-notes`, z.boolean(), { tier });
  const keysOf = async (node: Node) => (await notesOf(node).list()).map((it) => it.key);
  const watch = new Watch(life, `the watch of the ${tier} store`, async function* (node) {
    const keys = new Set<string>();
    for await (const records of notesOf(node).watchAll()) {
      for (const { key, value } of records) {
        if (value === undefined) keys.delete(key);
        else keys.add(key);
      }
      yield [...keys];
    }
  });
  return {
    start: (node) => watch.start(node),
    async request(node, id) {
      await notesOf(node).set(id, true);
      ledger.acknowledge(id, node.id);
      if (tier === "primary") await ledger.read("the listing of the store", () => keysOf(node));
    },
    async check(node) {
      const keys = await keysOf(node);
      return [...ledger.compare(keys), ...watch.compare(keys)];
    },
  };
}

export function primaryStore(life: Life): Workload {
  return storeWorkload(life, "primary", life.ledgers.open("restore"));
}

export function latentStore(life: Life): Workload {
  return storeWorkload(life, "latent", life.ledgers.open("restore", "crash", "wipe"));
}
