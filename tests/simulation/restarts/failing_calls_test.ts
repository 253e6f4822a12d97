/** A rolling restart deploys code that starts well, and then fails its calls. */
import assert from "node:assert/strict";
import { z } from "zod";
import { defineQueue, defineService, type Node } from "../../../mod.ts";
import { isServing } from "../../../plugins/shared/node/readiness.ts";
import { nodeControl } from "../../../core/mod.ts";
import type { Simulation } from "../../../simulation.ts";
import { extendedScenario, scenario } from "../harness.ts";
import { startSupervised } from "../services/render_farm.ts";

const once = { seeds: 1, runs: 1 } as const;
const edge = defineService("edge", {
  version: 1,
  methods: { origin: { input: z.void(), output: z.void() } },
});
const works = () => {};
const throws = () => {
  throw new TypeError("a bug");
};

/** Starts a hub that keeps calling some workers. Each runs the `code` of the time of its start. */
async function start(sim: Simulation, only: string[], callEveryMs = 100) {
  const fleet = { code: works as () => unknown, isDatabaseDown: false };
  const { value: hub } = await startSupervised(sim, "hub", "sclerotia");
  const program = (node: Node): void => {
    const { code } = fleet;
    node.serve(edge, { origin: async () => void await (fleet.isDatabaseDown ? throws : code)() });
  };
  const workers = [];
  for (const id of only) workers.push(await startSupervised(sim, id, "rhizomorph", program));
  const call = () => hub.client(edge).origin(undefined, { timeout: "1s" }).catch(() => {});
  setInterval(call, callEveryMs);
  await sim.run(5000);
  const deploy = (code: () => unknown, options = {}) => {
    fleet.code = code;
    return hub.cluster.rollingRestart({ only, ...options });
  };
  return { fleet, workers, deploy, starts: () => workers.map((it) => it.incarnation) };
}

scenario("a deploy stops at the first node whose new code throws", once, async (sim) => {
  const { workers: [first], deploy, starts } = await start(sim, ["w1", "w2", "w3"]);
  await assert.rejects(deploy(throws), {
    code: "aborted",
    message: /"w1" has failed \d+ of \d+ calls of "edge\/origin" .* the old code fails 0%/,
    remedy: /--only w1,w2,w3$/,
  });
  assert.deepEqual(starts(), [2, 1, 1]);
  await sim.until(() => first.value.health().status === "degraded");
  assert.match(`${first.value.health().reasons}`, /"edge\/origin" keep failing with internal/);
  assert.ok(isServing(first.value.get(nodeControl)));
});

extendedScenario("a deploy stops at code that hangs", once, async (sim) => {
  const { deploy, starts } = await start(sim, ["w1", "w2"]);
  await assert.rejects(deploy(() => sim.run(3000)), { code: "aborted" });
  assert.deepEqual(starts(), [2, 1]);
});

extendedScenario("code whose failures are quicker than its successes passes", once, async (sim) => {
  const { value: hub } = await startSupervised(sim, "hub", "sclerotia");
  const only = ["w1", "w2"];
  let calls = 0;
  const origin = async () => void await (calls++ % 10 === 0 ? throws() : sim.run(30_000));
  for (const id of only) {
    await startSupervised(sim, id, "rhizomorph", (node) => void node.serve(edge, { origin }));
  }
  setInterval(() => hub.client(edge).origin(undefined, { timeout: "2m" }).catch(() => {}), 250);
  await sim.run(60_000);
  assert.deepEqual((await hub.cluster.rollingRestart({ only })).restarted, only);
});

scenario("a sole server answers a short keyed call while it waits", once, async (sim) => {
  const { value: hub } = await startSupervised(sim, "hub", "sclerotia");
  const durations = [40_000, 1];
  const origin = () => sim.run(durations.shift()!);
  await startSupervised(sim, "w1", "rhizomorph", (node) => void node.serve(edge, { origin }));
  await sim.run(5000);
  const long = hub.client(edge).origin(undefined, { timeout: "50s" });
  await sim.run(1000);
  const restart = hub.cluster.rollingRestart({ only: ["w1"] });
  await sim.run(3000);
  await hub.client(edge).origin(undefined, { idempotencyKey: "payment-1" });
  await Promise.all([long, restart]);
});

extendedScenario("a deploy stops at failing jobs, but not at one bad job", once, async (sim) => {
  const mails = defineQueue("mails", { version: 1, input: z.boolean(), attempts: 100 });
  const { value: hub } = await startSupervised(sim, "hub", "sclerotia");
  const only = ["w1", "w2", "w3"];
  let code: () => void = works;
  const program = (node: Node): void => {
    const own = code;
    node.work(mails, (isBad) => isBad ? throws() : own());
  };
  const workers = [];
  for (const id of only) workers.push(await startSupervised(sim, id, "rhizomorph", program));
  await hub.queue(mails).add(true);
  await hub.cluster.rollingRestart({ only });

  setInterval(() => hub.queue(mails).add(false).catch(() => {}), 200);
  await sim.run(5000);
  code = throws;
  await assert.rejects(hub.cluster.rollingRestart({ only }), { message: /"mails\/jobs"/ });
  assert.deepEqual(workers.map((it) => it.incarnation), [3, 2, 2]);
});

extendedScenario("a sole server is compared with its own past", once, async (sim) => {
  const { deploy, workers: [worker] } = await start(sim, ["w1"]);
  await assert.rejects(deploy(throws), { code: "aborted" });
  await deploy(works);
  assert.equal(worker.value.health().status, "healthy");
});

extendedScenario("a node with broken code excuses no other", once, async (sim) => {
  const { deploy, starts } = await start(sim, ["w1", "w2"]);
  await assert.rejects(deploy(throws, { only: ["w2"] }), { code: "aborted" });
  await assert.rejects(deploy(throws), { code: "aborted" });
  assert.deepEqual(starts(), [1, 3]);
  assert.deepEqual((await deploy(works)).restarted, ["w2", "w1"]);
});

extendedScenario("an outage of something else stops no deploy", { seeds: 3 }, async (sim) => {
  const { fleet, deploy, starts } = await start(sim, ["w1", "w2", "w3"]);
  fleet.isDatabaseDown = true;
  await deploy(works);
  assert.deepEqual(starts(), [2, 2, 2]);
});

extendedScenario("with few calls, a deploy stops once the failures show", once, async (sim) => {
  const { deploy, starts } = await start(sim, ["w1", "w2", "w3", "w4", "w5", "w6"], 600);
  await assert.rejects(deploy(throws), { code: "aborted" });
  assert.deepEqual(starts().slice(-2), [1, 1]);
});

extendedScenario("a forced deploy warns of failing calls, and goes on", once, async (sim) => {
  const { deploy, starts } = await start(sim, ["w1", "w2"]);
  const warnings: string[] = [];
  await deploy(throws, { force: true, onWarning: (it: string) => void warnings.push(it) });
  assert.match(warnings[0], /by force, although "w1" has failed/);
  assert.deepEqual(starts(), [2, 2]);
});
