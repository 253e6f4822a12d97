// Listings, queries and feeds reach the records of all keys, so a rule for some keys grants none.
import assert from "node:assert/strict";
import { z } from "zod";
import { codeOf, defineTable, type Node } from "../../../mod.ts";
import type { Simulation } from "../../../simulation.ts";
import { scenario } from "../harness.ts";
import { deviceRule, setPolicy, startDevice, startHub } from "./site.ts";

const once = { seeds: 1, runs: 1, stopNodes: false } as const;
const denied = { code: "permission_denied" };

function table(name: string) {
  return defineTable(name, {
    state: z.object({ n: z.int() }),
    shards: 2,
    indexes: { byN: { on: ["n"] } },
    history: "1d",
  });
}

const open = table("open");
const closed = table("closed");
const rule = {
  tags: deviceRule.tags,
  only: true,
  read: ["sessions"],
  call: ["open/list", "closed:{id}"],
  lock: ["follow/*/mirror"],
};

async function startSite(sim: Simulation): Promise<{ hub: Node; device: Node }> {
  const { node: hub } = await startHub(sim, { allow: [rule] });
  for (const type of [open, closed]) {
    await hub.host(type).whenReady();
    await hub.table(type).put("first", { n: 1 });
  }
  return { hub, device: await startDevice(sim) };
}

scenario("a rule for a device's own keys grants no query", once, async (sim) => {
  const { device } = await startSite(sim);
  const queries = (type: typeof open) => {
    const all = device.sessions(type);
    const ones = all.index("byN", { n: 1 });
    return [
      () => all.count(),
      () => Array.fromAsync(all.list()),
      () => ones.page(),
      () => ones.count(),
      () => Array.fromAsync(ones.list()),
      () => ones.watch()[Symbol.asyncIterator]().next(),
    ];
  };
  for (const query of queries(open)) await query();
  for (const query of queries(closed)) await assert.rejects(query, denied);
});

scenario("a live query and a feed end with their permission", once, async (sim) => {
  const { hub, device } = await startSite(sim);
  const fed: string[] = [];
  for (const type of [open, closed]) {
    device.follow(type, "mirror", (changes) => {
      for (const { key } of changes) fed.push(`${type.name}/${key}`);
    });
  }
  const sizes: number[] = [];
  const watching = (async () => {
    const query = device.sessions(open).index("byN", { n: 1 });
    for await (const items of query.watch()) sizes.push(items.length);
  })().catch(codeOf);
  await sim.run(5000);
  await hub.table(open).put("second", { n: 1 });
  await sim.run(5000);
  const before = { sizes: [1, 2], fed: ["open/first", "open/second"] };
  assert.deepEqual({ sizes, fed }, before);

  await setPolicy(hub, { allow: [{ ...rule, call: [] }] });
  await hub.table(open).put("third", { n: 1 });
  await sim.run(5000);
  assert.deepEqual({ sizes, fed }, before);
  assert.equal(await watching, "permission_denied");
});
