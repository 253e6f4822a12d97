// Deploys in a cluster in which some nodes only call a service.
import assert from "node:assert/strict";
import { z } from "zod";
import { defineService, defineSession, type Node } from "../../../mod.ts";
import { simulatedNode, type Simulation } from "../../../simulation.ts";
import { extendedScenario, scenario } from "../harness.ts";

const once = { seeds: 1, runs: 1, transport: { authentication: "fiat" } } as const;
const plugins = { static: { seeds: ["a:7000"] }, raft: true, file: {} };
const state = z.object({ text: z.string().optional() });
const tagged = state.extend({ tag: z.string().optional() });

function partsOf(version: number, input: z.ZodObject) {
  return { version, methods: { save: { input, output: z.void() } } };
}

/** Starts a supervised node. Only "a" is a full node. */
function start(sim: Simulation, name: string, program: (node: Node) => unknown = () => {}) {
  const type = name === "a" ? "sclerotia" : "rhizomorph";
  return sim.node(name, async (host, context) => {
    const node = await simulatedNode({ node: { type, supervised: true }, plugins })(host, context);
    program(node);
    void node.closed.then(() => node.restarting && sim.restart(name));
    return node;
  });
}

extendedScenario(
  "a new version and its rollback fail no call of a mere caller",
  once,
  async (sim) => {
    const first = partsOf(1, state);
    const second = partsOf(2, tagged);
    let parts = first;
    const failures: string[] = [];
    const postType = () => defineSession("post", { ...parts, shards: 2, state });
    const a = await start(sim, "a");
    for (const name of "xyz") {
      await start(sim, name, (node) => node.host(postType(), { create: () => ({}), save() {} }));
    }
    await sim.run(12_000);
    let save: () => Promise<unknown>;
    await start(sim, "w", (node) => {
      const post = node.session(postType(), "p");
      const input = parts === second ? { tag: "new" } : {};
      save = () =>
        post.save(input, { timeout: "3s" }).catch((it) => node.ready && failures.push(`${it}`));
    });
    await sim.run(2000);
    for (parts of [second, first]) {
      await save();
      let isDone = false;
      const restart = a.value.cluster.rollingRestart({ type: "rhizomorph" })
        .finally(() => isDone = true);
      while (!isDone) {
        void save();
        await sim.run(500);
      }
      await restart;
    }
    assert.deepEqual(failures, []);
  },
);

scenario("force rolls back a field that was added without a new version", once, async (sim) => {
  let posts = defineService("posts", partsOf(1, tagged));
  const a = await start(sim, "a");
  for (const name of "xy") await start(sim, name, (node) => node.serve(posts, { save() {} }));
  await sim.run(5000);
  posts = defineService("posts", partsOf(1, state));
  const options = { only: ["x", "y"], onWarning() {} };
  const refusal = await a.value.cluster.rollingRestart(options).catch((it) => it);
  await a.value.cluster.rollingRestart({ ...options, force: true });
  assert.match(refusal.remedy, /--force/);
});
