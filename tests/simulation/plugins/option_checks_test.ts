// A misspelt option is refused, whether a program or a plugin passes it.
import assert from "node:assert/strict";
import { z } from "zod";
import { defineService, defineSession } from "../../../mod.ts";
import { messenger, services, sessions } from "../../../plugin.ts";
import { simulate, simulatedNode } from "../../../simulation.ts";
import { scenario } from "../harness.ts";

const once = { seeds: 1, runs: 1, transport: { authentication: "fiat" } } as const;
const methods = { erase: { input: z.void(), output: z.void() } };
const desk = defineService("desk", { version: 1, methods });
const user = defineSession("user", {
  version: 1,
  shards: 1,
  state: z.int(),
  events: z.int(),
  methods,
});
const handlers = { create: () => 0, erase: (_, context) => context.delete({ erasehistory: true }) };

const refused = (call: () => unknown, message: RegExp) =>
  assert.rejects(async () => await call(), { message });

scenario("an entry of allow with a misspelt key admits nobody", once, async (sim) => {
  const { value: node } = await sim.node("a", simulatedNode({ plugins: { raft: true } }));
  for (const entry of [{ node: "b" }, { nodes: "b" }, { tag: { role: "teller" } }, "b"]) {
    const options = { allow: [entry] };
    await refused(() => node.serve(desk, { erase() {} }, options), /"allow"/);
    await refused(() => node.host(user, handlers, options), /"allow"/);
    await refused(() => node.get(services).serve(desk, { erase() {} }, options), /"allow"/);
    await refused(() => node.get(sessions).host(user, handlers, options), /"allow"/);
  }
});

scenario("capabilities and contexts refuse misspelt options", once, async (sim) => {
  const a = await sim.node("a", simulatedNode({ plugins: { raft: true } }));
  const node = a.value;
  await node.host(user, handlers).whenReady();
  const bytes = Uint8Array.of(1);
  const calls = [
    () => node.session(user, "ada").subscribe({ afer: 0 })[Symbol.asyncIterator]().next(),
    () => node.get(messenger).send("a", "custom.a", bytes, { reliabilty: "guaranteed" }),
    () => node.get(services).serve(desk, { erase() {} }, { authorise: () => false }),
    () => node.get(services).client(desk, { timeoutMs: 5 }),
    () => node.reconfigure({}, { forse: true }),
    () => a.crash({ connection: "silent" }),
    () => simulatedNode({ plugin: {} }),
    () => simulate({ seed: 1, netwrok: {} }, async () => {}),
  ];
  for (const call of calls) await refused(call, /unknown key .*did you mean/);
  await assert.rejects(node.session(user, "ada").erase());
  assert.match(JSON.stringify(sim.logs), /did you mean .{2}eraseHistory/);
  const rate = { perSecond: 1, brust: 2 };
  await refused(() => node.serve(desk, { erase() {} }, { rate }), /"rate".*"burst"/);
});
