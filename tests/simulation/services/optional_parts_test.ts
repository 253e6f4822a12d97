// Plugins that are switched off, and the parts that a client starts on first use.
import assert from "node:assert/strict";
import { z } from "zod";
import {
  defineQueue,
  defineService,
  defineSession,
  defineTopic,
  defineWorkflow,
} from "../../../mod.ts";
import { simulatedNode } from "../../../simulation.ts";
import { once } from "../coordination/fixture.ts";
import { scenario } from "../harness.ts";

const methods = { add: { input: z.void(), output: z.int() } };
const counter = defineSession("counter", { version: 1, shards: 2, state: z.int(), methods });
const counting = { create: () => 0, add: (_, context) => ++context.state };
const patient = { timeout: "30s" };

scenario("a node works without its optional plugins, and names them", once, async (sim) => {
  const uses = {
    "mycnet.locks": (it) => it.lock("a"),
    "mycnet.cron": (it) => it.cron("a", "* * * * *", {}, () => {}),
    "mycnet.stores": (it) => it.store("a", z.int()),
    "mycnet.rolling-restart": (it) => it.cluster.rollingRestart(),
    "mycnet.topics": (it) => it.publish(defineTopic("a", z.int()), {}, 1),
    "bulk": (it) => it.bulk.handle("a", () => {}),
  };
  const off = Object.fromEntries(Object.keys(uses).map((it) => [it, false]));
  const { value: node } = await sim.node("a", simulatedNode({ plugins: { raft: true, ...off } }));
  const service = defineService("service", { version: 1, methods });
  node.host(counter, counting);
  node.serve(service, { add: () => node.transaction((tx) => tx.session(counter, "k").add()) });
  assert.equal(await node.client(service).add(undefined, patient), 1);
  for (const [name, use] of Object.entries(uses)) {
    await assert.rejects(Promise.try(use, node), {
      code: "plugin_missing",
      message: new RegExp(name.replace("-", ".")),
    });
  }
});

scenario("a client hosts what its policy allows, and no more", once, async (sim) => {
  const policy = { allow: [{ nodes: ["c"], serve: ["counter", "double"] }] };
  const plugins = { raft: true, policy, static: { seeds: ["a:7000"] } };
  const { value: full } = await sim.node("a", simulatedNode({ plugins }));
  const { value: client } = await sim.node(
    "c",
    simulatedNode({ node: { type: "hyphae" }, plugins }),
  );
  const other = defineSession("other", { version: 1, state: z.int(), methods });
  assert.throws(() => client.host(other, counting), { code: "permission_denied" });
  const invalid = { code: "invalid_argument" };
  assert.throws(() => client.host(counter, { create: () => 0 }), invalid);
  const flow = defineWorkflow("flow", { version: 1, input: z.int(), output: z.int() });
  assert.throws(() => client.host(flow, undefined), invalid);
  assert.throws(() => client.host(flow, () => 1), { code: "permission_denied" });
  const inMemory = defineSession("counter", {
    version: 1,
    shards: 2,
    durability: "memory",
    state: z.int(),
    methods,
  });
  const first = client.host(inMemory, counting);
  await assert.rejects(client.host(inMemory, counting).whenReady());
  await first.whenReady();
  assert.equal(await full.session(inMemory, "k").add(undefined, patient), 1);

  const double = defineQueue("double", { version: 1, input: z.int(), output: z.int() });
  const withdrawn = client.work(double, () => assert.fail())[Symbol.asyncDispose]();
  assert.throws(() => client.work(double, (it) => it, { concurrency: "many" }), invalid);
  client.work(double, (it) => 2 * it);
  await withdrawn;
  const { id } = await full.queue(double).add(21);
  assert.equal(await full.queue(double).result(id, patient), 42);
});
