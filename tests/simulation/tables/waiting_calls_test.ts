// A call that waits must not keep the results of other calls stored.
import assert from "node:assert/strict";
import { z } from "zod";
import { sessions } from "../../../core/mod.ts";
import { defineTable, defineWorkflow } from "../../../mod.ts";
import { scenario } from "../harness.ts";
import { once } from "../sessions/fixture.ts";
import { ProgramCluster } from "../sessions/program.ts";

const articles = defineTable("article", {
  shards: 1,
  state: z.object({ body: z.string(), views: z.int() }),
  methods: { review: { input: z.void(), output: z.void(), timeout: "1h" } },
});
const report = defineWorkflow("report", { version: 1, input: z.void() });

scenario("waiting calls stop neither updates nor a resharding", once, async (sim) => {
  const reviewed = Promise.withResolvers<void>();
  const handlers = { review: () => reviewed.promise };
  const cluster = await ProgramCluster.start(sim, "a", (it) => it.host(articles, handlers));
  const node = cluster.node("a");
  await node.host(report, (_, run) => run.sleep("collect", "1h")).whenReady();
  const run = await node.workflow(report, "monthly").start();
  run.result().catch(() => {});
  const table = node.table(articles);
  await table.insert("moss", { body: "x".repeat(100_000), views: 0 });
  const reviewing = node.session(articles, "draft").review();

  for (let views = 1; views <= 200; views++) {
    await table.update("moss", { views });
    await sim.run(25);
  }
  reviewed.resolve();
  await reviewing;
  await sim.run(25_000);
  await node.get(sessions).reshard("article", { shards: 2 });
  assert.equal((await table.get("moss"))!.views, 200);
});
