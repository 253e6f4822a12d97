// A confining rule beside nodes of the previous release, in the simulator.
import assert from "node:assert/strict";
import { z } from "zod";
import { defineTable, type Node } from "../../mod.ts";
import { driftMs } from "../../plugins/communication/services/directory/policy_drift.ts";
import { simulate, simulatedNode } from "../../simulation.ts";
import { previousRelease } from "./releases.ts";
import { Runtime } from "./runtimes.ts";

const common = { static: { seeds: ["hub:7000"] }, file: {}, raft: true, replication: {} };
const tags = { role: "meter" };
const rule = { tags, only: true, call: ["settings:{id}"], store: ["state:{id}"], lock: ["{id}"] };
const denied = { code: "permission_denied" };
const shape = { state: z.object({ n: z.int() }), shards: 1 };

Deno.test("a hub confines a device of the previous release, and names such a worker", async () => {
  await using release = await Runtime.of(previousRelease);
  const previous = await import(`file://${release.path}simulation.ts`);
  const library = await import(`file://${release.path}mod.ts`);
  await simulate({ seed: 1, runs: 1, stopNodes: false }, async (sim) => {
    const plugins = { ...common, policy: { allow: [rule] } };
    const { value: hub } = await sim.node("hub", simulatedNode({ plugins }));
    await hub.host(defineTable("settings", shape)).whenReady();
    const startOld = async (name: string, metadata: object): Promise<Node> => {
      const options = { node: { type: "rhizomorph", metadata }, plugins: common };
      return (await sim.node<Node>(name, previous.simulatedNode(options))).value;
    };
    const device = await startOld("device", tags);
    await startOld("office", {});

    const settings = device.table(library.defineTable("settings", shape));
    await settings.put("device", { n: 1 });
    await assert.rejects(settings.get("other"), denied);
    const state = device.store("state", z.int());
    await state.set("device", 1);
    await assert.rejects(state.set("other", 1), denied);
    await assert.rejects(state.get("other"), denied);
    await device.lock("device");
    await assert.rejects(device.lock("other"), denied);

    await sim.run(driftMs + 60_000);
    assert.match(hub.health().reasons.join(), /the policy of .*office differs/);
  });
});
