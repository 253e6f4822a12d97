// An operator's flag survives new nodes, busy stores and changes of policy.
import assert from "node:assert/strict";
import { z } from "zod";
import type { MycnetConfig, Node, NodeType } from "../../../mod.ts";
import { policy } from "../../../plugin.ts";
import type { NodePolicy } from "../../../plugins/cluster/identity/policy.ts";
import { type SimNode, simulatedNode, type Simulation } from "../../../simulation.ts";
import { scenario } from "../harness.ts";

const once = { seeds: 1, maxVirtualMs: 900_000 };
const flags = ({ value }: SimNode<Node>, name = "flags") =>
  value.store(name, z.string(), { tier: "latent" });

function join(
  sim: Simulation,
  id: string,
  more: MycnetConfig["plugins"] = {},
  type: NodeType = "sclerotia",
) {
  const plugins = { static: { seeds: ["a:7000"] }, file: {}, ...more };
  return sim.node(id, simulatedNode({ node: { type }, plugins }));
}

scenario("a new node's default yields to a value, unless it is isolated", once, async (sim) => {
  await flags(await join(sim, "a")).set("x", "off");
  assert.equal(await flags(await join(sim, "b")).update("x", (it = "on") => it), "off");
  for (const name of ["a", "b"]) await sim.stop(name);
  const c = await join(sim, "c");
  const startMs = sim.now;
  assert.equal(await flags(c).update("x", (it = "on") => it), "on");
  assert.ok(sim.now - startMs < 2100);
});

scenario("tombstones stop only new keys of their own store", once, async (sim) => {
  const a = await join(sim, "a", { spores: { maxRecords: 200 } });
  const busy = flags(a, "busy");
  await busy.set("kept", "1");
  for (let at = 0; at < 200; at++) await busy.delete(`${at}`);
  await assert.rejects(busy.set("new", "1"), { code: "overloaded" });
  await busy.delete("kept");
  await flags(a).delete("x");
  await flags(a).set("y", "on");
  assert.equal(await flags(await join(sim, "b", { spores: { maxRecords: 200 } })).get("y"), "on");
});

for (const how of ["restart", "reload"]) {
  scenario(`a value outlives a permission that a ${how} ends`, once, async (sim) => {
    const rules = { allow: [{ nodes: ["c"], send: ["spore"] }] };
    const a = await join(sim, "a", { policy: rules });
    const c = await join(sim, "c", { policy: rules }, "hyphae");
    await flags(c).set("x", "off");
    await c.value.presence("room", z.string()).track("ada", "");
    await sim.run(3000);
    rules.allow = [];
    if (how === "reload") (a.value.get(policy) as NodePolicy).change([]);
    else await sim.stop("a").then(() => sim.restart("a"));
    await sim.run(10_000);
    assert.equal(await flags(await join(sim, "b")).get("x"), "off");
    assert.deepEqual(await a.value.presence("room", z.string()).list(), []);
    assert.match(a.value.health().reasons.join(), /same plugins\.policy/);
  });
}

scenario("a value from a fast clock degrades health until it is rewritten", once, async (sim) => {
  const a = await join(sim, "a");
  const b = await join(sim, "b");
  b.clock.step(7_200_000);
  await flags(b).set("x", "on");
  await sim.run(90_000);
  assert.match(a.value.health().reasons.join(), /refuses a value of the store "flags" from b/);
  b.clock.step(-7_200_000);
  await flags(b).set("x", "on");
  await sim.run(1000);
  assert.doesNotMatch(a.value.health().reasons.join(), /refuses/);
});

scenario("a default yields to a value after a start that blocks", once, async (sim) => {
  await flags(await join(sim, "a")).set("x", "off");
  const b = await join(sim, "b");
  sim.pause("b", 6000);
  await sim.run(6000);
  assert.equal(await flags(b).update("x", (it = "on") => it), "off");
});

scenario("a default yields to a value that takes long to arrive", once, async (sim) => {
  const a = await join(sim, "a");
  for (let at = 0; at < 20; at++) {
    await flags(a).set(`${at}`, `off${sim.random.bytes(7000).toBase64()}`);
  }
  sim.link("a", "b", { bytesPerSecond: 10_000 });
  const b = await join(sim, "b");
  const startMs = sim.now;
  assert.match(await flags(b).update("19", (it = "on") => it), /^off/);
  assert.ok(sim.now - startMs > 10_000);
});
