// Relays are chosen by whom they reach, free unused tunnels, and hand over before they stop.
import assert from "node:assert/strict";
import { z } from "zod";
import { defineService, type NodeOptions } from "../../../mod.ts";
import { simulatedNode, type Simulation } from "../../../simulation.ts";
import { Fleet } from "../fleet.ts";
import { extendedScenario, scenario } from "../harness.ts";

const once = { seeds: 1, stopNodes: false };
const meter = defineService("meter", {
  version: 1,
  methods: { read: { input: z.void(), output: z.int() } },
});

function relaying(seed: string, node: NodeOptions["node"] = {}, relay = {}) {
  const plugins = { relay, static: { seeds: [`${seed}:7000`] }, peers: { idleTimeout: "30s" } };
  return simulatedNode({ node, plugins });
}

async function startDevice(sim: Simulation, name: string, node: NodeOptions["node"] = {}) {
  sim.nat(name);
  const { value } = await sim.node(name, relaying("hub", { type: "rhizomorph", ...node }));
  value.serve(meter, { read: () => 21 });
}

scenario("a call finds the one relay that reaches a server without a port", once, async (sim) => {
  await sim.node("hub", relaying("hub", { type: "rhizomorph" }));
  const { value: office } = await sim.node("office", relaying("hub"));
  for (const name of "abcde") await sim.node(name, relaying("office"));
  await sim.run(1000);
  const sinceMs = sim.now;
  const call = office.client(meter).read();
  await startDevice(sim, "device", { bindAddress: false });
  assert.equal(await call, 21);
  assert.ok(sim.now - sinceMs < 500);
  const [link] = office.members().find(({ id }) => id === "device")!.links;
  assert.deepEqual([link.via, link.profile.inForce.encryption], ["hub", "standard"]);
});

scenario("a full relay names its limit, and an unused tunnel closes", once, async (sim) => {
  const { value: hub } = await sim.node("hub", relaying("hub", {}, { maxTunnels: 1 }));
  const { value: office } = await sim.node("office", relaying("hub"));
  for (const name of ["one", "two"]) await startDevice(sim, name);
  await sim.run(1000);
  const events = Array.fromAsync(office.events());
  const read = (node: string) => office.client(meter).read(undefined, { node });
  await read("one");
  await assert.rejects(read("two"), /plugins\.relay\.maxTunnels \(1\)/);
  await sim.run(45_000);
  assert.equal(hub.metrics().communication.relay_tunnels, 0);
  assert.equal(await read("two"), 21);
  await office.stop();
  const failed = (await events).filter((it) => it.type === "node_failed" && it.node.id === "one");
  assert.deepEqual(failed, []);
});

extendedScenario(
  "devices behind NAT answer through new addresses and lost hubs",
  once,
  async (sim) => {
    const fleet = new Fleet(sim);
    await fleet.start(2);
    const phases = [
      await fleet.callDuring(() => fleet.restartHubs(), "charge", 10),
      await fleet.callDuring(() => fleet.changeAddresses(), "read", 3000),
      await fleet.callDuring(() => fleet.crashHub(), "read", 3000),
    ];
    assert.deepEqual(phases.map((it) => it.errors), [[], [], []]);
    assert.deepEqual(fleet.falseFailures, []);
  },
);

const remedies = {
  office: /enable plugins\.relay on this node/,
  hub: /enable plugins\.relay on "device-\w+" and on a node between the two/,
  device: /plugins\.relay is enabled on "device-\w+"/,
};
for (const [missing, remedy] of Object.entries(remedies)) {
  scenario(`a call names the remedy if the ${missing} lacks the plugin`, once, async (sim) => {
    const start = async (name: string, node: NodeOptions["node"]) => {
      const relay = name.startsWith(missing) ? {} : { relay: {} };
      const plugins = { static: { seeds: ["hub:7000"] }, ...relay };
      return (await sim.node(name, simulatedNode({ node, plugins }))).value;
    };
    await start("hub", {});
    const office = await start("office", { type: "rhizomorph" });
    const devices = { "device-nat": {}, "device-portless": { bindAddress: false } } as const;
    for (const [node, options] of Object.entries(devices)) {
      sim.nat(node);
      const device = await start(node, { type: "rhizomorph", ...options });
      device.serve(meter, { read: () => 21 });
      await sim.run(1000);
      // The first timeout ends before the dial, and the second after it.
      for (const timeout of [1000, 8000]) {
        await assert.rejects(office.client(meter).read(undefined, { node, timeout }), remedy);
      }
    }
  });
}
