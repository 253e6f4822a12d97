// A reload treats a user's plugin as it treats a built-in one.
import assert from "node:assert/strict";
import { z } from "zod";
import { defineService, defineTable, defineWorkflow } from "../../../mod.ts";
import {
  bulk,
  capability,
  definePlugin,
  messenger,
  queues,
  services,
  sessions,
  workflows,
} from "../../../plugin.ts";
import { simulatedNode } from "../../../simulation.ts";
import { scenario } from "../harness.ts";
import { once, queueOf, sleep } from "../queues/fixture.ts";

const feature = capability("feature");
const reports = defineService("reports", {
  version: 1,
  methods: {
    quick: { input: z.void(), output: z.string() },
    build: { input: z.void(), output: z.string() },
    progress: { input: z.void(), stream: z.string() },
  },
});
const jobs = queueOf();
const drafts = defineTable("drafts", { version: 1, shards: 1, state: z.string() });
const review = defineWorkflow("review", { version: 1, input: z.void(), output: z.string() });
const bytes = new Uint8Array(1);
const slowly = () => sleep(18_000).then(() => "done");

/** Starts a node `a` whose plugin runs `setup`, and a node `b` without it. */
async function start(sim, setup) {
  const plugin = definePlugin({
    name: "feature",
    summary: "Does some work.",
    provides: feature,
    needs: { services, messenger, bulk, queues, sessions, workflows },
    config: z.strictObject({ title: z.string() }),
    async setup(scope) {
      await setup(scope);
      return scope.config.title;
    },
  });
  const common = { static: { seeds: ["a:7000"] }, raft: true };
  const pluginsWith = (title) => ({ feature: { use: plugin, config: { title } } });
  const a = await sim.node("a", simulatedNode({ plugins: { ...common, ...pluginsWith("A") } }));
  const b = await sim.node("b", simulatedNode({ node: { type: "rhizomorph" }, plugins: common }));
  await sim.run(10_000);
  const retitle = (title) => a.value.reconfigure({ plugins: pluginsWith(title) });
  return { a: a.value, b: b.value, retitle };
}

const serveReports = ({ needs, config }) =>
  needs.services.serve(reports, {
    quick: () => config.title,
    build: slowly,
    async *progress() {
      yield await slowly();
    },
  });

/** For each kind of work: how a plugin registers it, and how another node has it run for 18 s. */
const kinds = {
  "a call": {
    register: serveReports,
    run: (node) => node.client(reports).build(undefined, { timeout: "30s" }),
  },
  "a stream": {
    register: serveReports,
    run: async (node) => (await Array.fromAsync(node.client(reports).progress()))[0],
  },
  "a request": {
    register: ({ needs }) =>
      needs.messenger.handle("custom.build", () => slowly().then(() => bytes)),
    run: (node) =>
      node.get(messenger).request("a", "custom.build", bytes, { timeout: "30s" }).then(() =>
        "done"
      ),
  },
  "a transfer": {
    register: ({ needs }) =>
      needs.bulk.handle("upload", async (transfer) => {
        await slowly();
        await Array.fromAsync(transfer.accept());
      }),
    run: (node) =>
      node.get(bulk).send("a", "upload", () => ReadableStream.from([bytes])).then(() => "done"),
  },
  "a job": {
    register: ({ needs }) => needs.queues.work(jobs, slowly),
    run: async (node) => await node.queue(jobs).result((await node.queue(jobs).add(1)).id),
  },
};

for (const [name, { register, run }] of Object.entries(kinds)) {
  scenario(`a change to a plugin waits while ${name} runs in it`, once, async (sim) => {
    const { a, b, retitle } = await start(sim, (scope) => scope.own(register(scope)));
    const running = run(b);
    await sim.run(4000);
    const { pending } = await retitle("B");
    assert.deepEqual(pending.map(({ key }) => key), ["plugins.feature.config.title"]);
    assert.equal(await running, "done");

    await sim.run(1000);
    assert.deepEqual((await retitle("B")).pending, []);
    assert.equal(a.get(feature), "B");
  });
}

for (const name of ["a request", "a job"]) {
  scenario(`a change to a plugin applies after ${name} that ends soon`, once, async (sim) => {
    const { register, run } = kinds[name];
    const { a, b, retitle } = await start(sim, (scope) => scope.own(register(scope)));
    const running = run(b);
    await sim.run(16_000);
    assert.deepEqual((await retitle("B")).pending, []);
    assert.deepEqual([await running, a.get(feature)], ["done", "B"]);
  });
}

const hosted = {
  "a table": ({ needs }) => needs.sessions.host(drafts),
  "a workflow": ({ needs }) => needs.workflows.host(review, () => "done"),
};

for (const [name, host] of Object.entries(hosted)) {
  scenario(`a change to a plugin waits for as long as it hosts ${name}`, once, async (sim) => {
    let hosting;
    const { retitle } = await start(sim, (scope) => hosting = scope.own(host(scope)));
    const [{ reason }] = (await retitle("B")).pending;
    assert.match(reason, /^"feature" holds the (sessions of "drafts"|runs of "review")$/);
    await hosting[Symbol.asyncDispose]();
    assert.deepEqual((await retitle("B")).pending, []);
  });
}

scenario("quick calls to a plugin's only server survive its restart", once, async (sim) => {
  const { a, b, retitle } = await start(sim, async (scope) => {
    await scope.host.sleep(500);
    scope.own(serveReports(scope));
  });
  await b.client(reports).quick();
  const reloaded = retitle("B");
  const calls = [];
  for (let round = 0; round < 40; round++) {
    calls.push(...[a, b].map((it) => it.client(reports).quick().catch((error) => error.message)));
    await sim.run(50);
  }
  assert.deepEqual((await reloaded).pending, []);
  assert.deepEqual(new Set(await Promise.all(calls)).add("A"), new Set(["A", "B"]));
});

scenario(
  "health names a plugin that a failed rollback has left out, until it runs",
  once,
  async (sim) => {
    let isDatabaseUp = true;
    const { a, b, retitle } = await start(sim, (scope) => {
      if (!isDatabaseUp) throw new Error("the database is down");
      scope.own(serveReports(scope));
    });
    isDatabaseUp = false;
    await assert.rejects(retitle("B"), /is down \(at file:.*own_plugin_reload_test\.ts:\d+:\d+\)/);
    await sim.run(100_000);
    assert.equal(a.health().status, "degraded");
    assert.match(a.health().reports.node.reason, /plugins do not run yet: "feature"/);
    assert.throws(() => a.get(feature), { remedy: /retries it/ });

    isDatabaseUp = true;
    await sim.until(() => a.health().status === "healthy", 31_000);
    assert.equal(await b.client(reports).quick(), "A");
  },
);
