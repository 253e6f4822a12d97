// Each change that the guide calls safe, deployed host by host while runs start and are in long steps.
import assert from "node:assert/strict";
import { z } from "zod";
import { sampled } from "../../harness/seeds.ts";
import { extendedScenario, scenario } from "../harness.ts";
import { Cluster, flow, logged, once, sleep, workflowOf } from "./fixture.ts";

const longMs = 45_000;
const v2 = workflowOf({ version: 2 });
const withSignal = workflowOf({ signals: { go: z.any(), coupon: z.int() } });

/** The names are no literals of the hosted function, so its source is no help. */
const before = async ({ run, step }) => {
  await step("count");
  await Promise.all([step("reserve"), step("ask", longMs)]);
  await step("pay");
  await run.sleep("pause", "20s");
  await step("ship");
};

/** Returns `before` with other first steps. */
const startingWith = (first) => async (tools) => {
  await first(tools);
  await tools.run.sleep("pause", "20s");
  await tools.step("ship");
};

/** Returns `before` with something else in the place of its first step. */
const insteadOfCount = (first) =>
  startingWith(async (tools) => {
    await first(tools);
    await Promise.all([tools.step("reserve"), tools.step("ask", longMs)]);
    await tools.step("pay");
  });

const changes = {
  "changing options, and adding an undo": insteadOfCount(({ step }) =>
    step("count", 5, { attempts: 9, undo() {} })
  ),
  "adding a step": insteadOfCount(({ step }) => step("check", longMs).then(() => step("count"))),
  "adding a step to a branch": startingWith(async ({ step }) => {
    await step("count");
    await Promise.all([step("check", 50).then(() => step("reserve")), step("ask", longMs)]);
    await step("pay");
  }),
  "reordering steps": startingWith(async ({ step }) => {
    await step("pay");
    await step("ask", longMs);
    await step("reserve");
    await step("count");
  }),
  "running steps in parallel": startingWith(({ step }) =>
    Promise.all([step("pay"), step("ask", longMs), step("reserve"), step("count")])
  ),
  "removing steps": startingWith(({ step }) => step("ask", longMs).then(() => step("pay"))),
  "emptying a long step": startingWith(async ({ step }) => {
    await step("count");
    await Promise.all([step("reserve"), step("ask", 0)]);
    await step("pay");
  }),
  "replacing a step": insteadOfCount(({ step }) => step("track", 0, { isNew: true })),
  "adding a signal and named values": insteadOfCount(async ({ run, step }) => {
    await run.signal("coupon", { timeout: "5s" });
    await step("count", run.random("share") + run.now("start") % 2);
  }),
  "a new version": startingWith(({ step }) => step("charge", longMs)),
  "a declared rename": startingWith(async ({ step }) => {
    await step("count");
    await Promise.all([step("reserve"), step("query", longMs, { renamedFrom: "ask" })]);
    await step("charge", 0, { renamedFrom: "pay" });
  }),
};

// deploys_test.ts replays the changes of a body one by one, also those that CI leaves out here.
for (const [name, after] of sampled(Object.entries(changes))) {
  extendedScenario(
    `${name} blocks no run in a rolling deploy`,
    { ...once, stopNodes: false },
    async (sim) => {
      const isNewVersion = name === "a new version";
      /** The idempotency keys of each run's payments. */
      const payments = new Map<string, Set<string>>();
      const hosted = (body) => (_, run) => {
        const step = (name, ms = 0, options?) =>
          run.step(name, ({ idempotencyKey }) => {
            if (name === "pay" || name === "charge") {
              payments.getOrInsert(run.id, new Set()).add(idempotencyKey);
            }
            return sleep(ms);
          }, options);
        return body({ run, step });
      };
      const deployed = new Set<string>();
      const cluster = await Cluster.start(sim, "abc", (node) => {
        if (isNewVersion || !deployed.has(node.id)) node.host(flow, hosted(before));
        if (deployed.has(node.id)) node.host(isNewVersion ? v2 : withSignal, hosted(after));
      });
      const { value: client } = await cluster.add("client");
      const results = [];
      const startRuns = async (definition) => {
        for (let count = 0; count < 8; count++) {
          const started = client.workflow(definition, `r${results.length}`).start(null);
          results.push(started.then((it) => it.result({ timeout: "10m" })).catch((error) => error));
          await sim.run(2500);
        }
      };
      await startRuns(flow);
      for (const host of "abc") {
        await sim.stop(host);
        deployed.add(host);
        await sim.restart(host);
        await startRuns(isNewVersion ? v2 : flow);
      }
      assert.deepEqual((await Promise.all(results)).filter(Boolean), []);
      // A start may arrive before the first new host has been noticed.
      const blocked = logged(sim, /A run cannot go on/);
      assert.deepEqual(blocked.filter((it) => !/not host version 2/.test(it.reason)), []);
      assert.deepEqual(payments.values().map((it) => it.size).toArray(), results.map(() => 1));
    },
  );
}

scenario(
  "a start waits for the long steps that keep its shard on an old host",
  once,
  async (sim) => {
    const body = (ms, run) => run.step("ask", () => sleep(ms), { attempts: 1 });
    const { hosts: [, { value: node }] } = await Cluster.start(
      sim,
      "ab",
      (it) => it.host(flow, body),
    );
    const startAll = (definition, ms) =>
      Promise.all(
        Array.from({ length: 36 }, (_, at) => node.workflow(definition, `${ms} ${at}`).start(ms)),
      );
    const old = await startAll(flow, 100_000);
    await sim.run(1000);
    node.host(v2, body);
    const fresh = await startAll(v2, 0);
    assert.ok(fresh.every((it) => !it.duplicate));
    for (const run of [...old, ...fresh]) await run.result();
  },
);
