// The promise "start", for what is no kind of work: shared data, locks and quorums.
import assert from "node:assert/strict";
import { z } from "zod";
import { defineSession, type Node } from "../../../mod.ts";
import { simulatedNode } from "../../../simulation.ts";
import { scenario } from "../harness.ts";

const once = { seeds: 1, runs: 1, stopNodes: false } as const;
const empty = new Uint8Array();
const plugins = { static: { seeds: ["a:7000"] }, swim: { insecure: true }, file: {}, raft: {} };
const account = defineSession("account", {
  version: 1,
  state: z.object({ balance: z.int() }),
  methods: { add: { input: z.int(), output: z.int() } },
});

const settings = (node: Node) => node.store("settings", z.int());
const flags = (node: Node) => node.store("flags", z.int(), { tier: "latent" });

for (const type of ["rhizomorph", "hyphae"] as const) {
  scenario(`a new ${type} can use shared data in its first statement`, once, async (sim) => {
    const first = { ...plugins, "raft": { bootstrap: true }, "replication-log": { copies: 1 } };
    const { value: a } = await sim.node("a", simulatedNode({ plugins: first }));
    const worker = simulatedNode({ node: { type: "rhizomorph" }, plugins });
    const { value: b } = await sim.node("b", worker);
    a.host(account, { create: () => ({ balance: 0 }), add: (n, { state }) => state.balance += n });
    for (const node of [a, b]) node.handle("custom.ask", () => empty);
    await Promise.all([settings(a).set("old", 1), flags(a).set("old", 1)]);
    await a.lock("held");
    await sim.run(10_000);

    sim.link("a", "new", { delay: { kind: "constant", ms: 20 } });
    const { value: node } = await sim.node("new", simulatedNode({ node: { type }, plugins }));
    const elected = Promise.withResolvers<void>();
    node.elect("leader", () => elected.resolve());
    const [setting, flag, balance, replies] = await Promise.all([
      settings(node).get("old"),
      flags(node).get("old"),
      node.transaction((tx) => tx.session(account, "ada").add(5)),
      node.quorum("custom.ask", empty, { nodes: ["a", "b"], need: 2 }),
      settings(node).set("new", 2),
      type === "rhizomorph" ? flags(node).set("new", 2) : flags(a).set("new", 2),
      node.lock("free"),
      assert.rejects(node.lock("held", { wait: "5s" }), { code: "lock_held" }),
      elected.promise,
    ]);
    assert.deepEqual([setting, flag, balance, replies.length], [1, 1, 5, 2]);
    await sim.run(5000);
    assert.deepEqual([await settings(b).get("new"), await flags(b).get("new")], [2, 2]);
  });
}
