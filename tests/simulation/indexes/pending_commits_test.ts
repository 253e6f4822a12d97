// Queries that arrive while a change is being committed.
import assert from "node:assert/strict";
import { z } from "zod";
import { defineSession } from "../../../mod.ts";
import { scenario } from "../harness.ts";
import { ProgramCluster } from "../sessions/program.ts";

const once = { seeds: 1, runs: 1, network: { delay: { kind: "constant", ms: 0.2 } } };
const item = defineSession("item", {
  version: 1,
  shards: 3,
  state: z.object({ status: z.string() }),
  methods: { set: { input: z.string(), output: z.void() } },
  indexes: { byStatus: { on: ["status"] } },
});
async function start(sim) {
  const cluster = await ProgramCluster.start(
    sim,
    "abc",
    (node) =>
      node.host(item, {
        create: () => ({ status: "" }),
        set: (to, { state }) => void (state.status = to),
      }),
  );
  const node = cluster.node("a");
  const keys = [..."abc"].map((it) => cluster.keyOn("item", it));
  for (const key of keys) await node.session(item, key).set("new");
  await node.sessions(item).index("byStatus", { status: "new" }).count();
  for (const it of cluster.nodes.values()) it.disk.delayMs = 5;
  return { node, keys };
}

scenario("a query sees a transaction that has returned", once, async (sim) => {
  const { node, keys } = await start(sim);
  const counts = [];
  for (let round = 0; round < 8; round++) {
    await node.transaction(async (tx) => {
      for (const key of keys) await tx.session(item, key).set(`s${round}`);
    });
    if (round > 0) await sim.run(round);
    counts.push(await node.sessions(item).index("byStatus", { status: `s${round}` }).count());
    await sim.run(300);
  }
  assert.equal(counts.join(), "3,3,3,3,3,3,3,3");
});

scenario("a live query sees a change that was being committed at its start", once, async (sim) => {
  const { node, keys } = await start(sim);
  const writing = node.session(item, keys[1]).set("open");
  await sim.run(1);
  let latest;
  (async () => {
    for await (const page of node.sessions(item).index("byStatus", { status: "open" }).watch()) {
      latest = page;
    }
  })().catch(() => {});
  await writing;
  await sim.run(1000);
  assert.equal(latest.length, 1);
});
