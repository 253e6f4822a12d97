// A rolling restart that runs inside a node: from the library, and over REST.
import assert from "node:assert/strict";
import { z } from "zod";
import type { Node } from "../../../mod.ts";
import { adminRoutes, capability, definePlugin, holders, live } from "../../../plugin.ts";
import { type SimNode, simulatedNode, type Simulation } from "../../../simulation.ts";
import { scenario } from "../harness.ts";

const once = { seeds: 1, runs: 1 };
const path = "/api/v1/network/rolling-restart";
const rest = capability<(method: string, body?: object) => Promise<Record<string, unknown>>>(
  "rest",
);
const operator = definePlugin({
  name: "operator",
  summary: "Asks the routes of the rolling restart.",
  provides: rest,
  needs: { routes: live(adminRoutes) },
  config: z.strictObject({}),
  setup: ({ needs }) => async (method, body) => {
    const headers = { "content-type": "application/json" };
    const request = new Request(`http://a${path}`, { method, headers, body: JSON.stringify(body) });
    return await (await [...needs.routes].find((it) => it.path === path)!.fetch(request)).json();
  },
});

const catchUpMs = 20_000;
const slowStarter = definePlugin({
  name: "slow",
  summary: "Has a restart blocker for a while after each start.",
  provides: capability<object>("slow"),
  needs: {},
  config: z.strictObject({}),
  setup({ host, contribute }) {
    const untilMs = host.now() + catchUpMs;
    const backlog = { name: "a backlog", waitingFor: "to catch up" };
    return contribute(holders, { holdings: () => host.now() < untilMs ? [backlog] : [] });
  },
});

/** Nodes a, b and c under a supervisor that starts all but `broken` again. */
async function supervised(sim: Simulation, broken?: string, more = {}) {
  const names = ["a", "b", "c"];
  const plugins = { static: { seeds: names.map((it) => `${it}:7000`) }, operator, ...more };
  const stopped: string[] = [];
  const supervise = async (node: SimNode<Node>) => {
    const { value } = node;
    await value.closed;
    if (!value.restarting) return;
    stopped.push(node.name);
    if (node.name !== broken) await sim.restart(node.name);
  };
  const nodes: SimNode<Node>[] = [];
  for (const name of names) {
    nodes.push(await sim.node(name, simulatedNode({ node: { supervised: true }, plugins })));
  }
  await sim.run(3000);
  for (const node of nodes) void supervise(node);
  return { a: nodes[0].value, stopped };
}

scenario("a program restarts the others in turn, and its own node last", once, async (sim) => {
  const { a, stopped } = await supervised(sim);
  const back: string[] = [];
  await assert.rejects(a.cluster.rollingRestart({ dealy: 1 } as object), /"dealy".*"delay"/);
  const result = await a.cluster.rollingRestart({
    onProgress: ({ id, waitingFor }) => void (waitingFor === undefined && back.push(id)),
  });
  assert.deepEqual(result, { restarted: ["b", "c"], restartsSelf: true });
  await sim.run(10_000);
  assert.deepEqual([back, stopped], [["b", "c"], ["b", "c", "a"]]);
});

scenario("the next node stops only when the restarted one has caught up", once, async (sim) => {
  const { a, stopped } = await supervised(sim, undefined, { slow: slowStarter });
  await sim.run(catchUpMs);
  const restarting = a.cluster.rollingRestart({ only: ["b", "c"] });
  await sim.until(() => stopped.length > 0);
  await sim.run(catchUpMs - 1000);
  assert.deepEqual(stopped, ["b"]);
  assert.deepEqual((await restarting).restarted, ["b", "c"]);
});

scenario("over REST it stops at a node that does not come back, and says so", once, async (sim) => {
  const { a, stopped } = await supervised(sim, "b");
  const ask = a.get(rest);
  assert.deepEqual(await ask("GET"), { state: "idle" });
  await assert.rejects(ask("POST", { only: ["x"] }), { code: "invalid_argument" });
  assert.deepEqual((await ask("POST", { timeout: "20s" })).nodes, ["b", "c", "a"]);
  await assert.rejects(ask("POST", {}), { code: "restart_running" });
  await sim.run(40_000);
  assert.partialDeepStrictEqual(await ask("GET"), { state: "failed", error: { code: "timeout" } });
  assert.deepEqual(stopped, ["b"]);
});

scenario("over REST it can be cancelled, and started again", once, async (sim) => {
  const { a, stopped } = await supervised(sim);
  const ask = a.get(rest);
  await ask("POST", { delay: "30s" });
  await sim.run(15_000);
  await ask("DELETE");
  await sim.run(60_000);
  assert.deepEqual([(await ask("GET")).state, stopped], ["cancelled", ["b"]]);
  await ask("POST", { only: ["c"] });
  await sim.run(30_000);
  assert.deepEqual([(await ask("GET")).state, stopped], ["done", ["b", "c"]]);
});
