// An operator's mistakes around confined devices are refused or reported.
import assert from "node:assert/strict";
import type { Node } from "../../../mod.ts";
import { driftMs } from "../../../plugins/communication/services/directory/policy_drift.ts";
import { simulatedNode, type Simulation } from "../../../simulation.ts";
import { scenario } from "../harness.ts";

const once = { seeds: 1, runs: 1, stopNodes: false } as const;
const policy = { allow: [{ tags: { role: "meter" }, only: true }] };
const encryptKey = new Uint8Array(32).fill(1).toBase64();
const common = { static: { seeds: ["hub:7000"] }, swim: { encryptKey }, raft: false };
const meter = { type: "rhizomorph", metadata: { role: "meter" } } as const;

async function start(sim: Simulation, name: string, rules: Partial<typeof policy>): Promise<Node> {
  const node = name === "hub" ? {} : meter;
  const program = simulatedNode({ node, plugins: { ...common, policy: rules } });
  const { value } = await sim.node(name, program);
  await sim.run(3000);
  return value;
}

const reasons = (node: Node) => node.health().reasons.join();

scenario("health names a confining rule until it has matched a member", once, async (sim) => {
  const misspelt = { allow: [{ tags: { role: "metre" }, only: true }] };
  const report = /no member matches the rule plugins.policy.allow\[0\] {"tags":{"role":"metre"}}/;
  const hub = await start(sim, "hub", misspelt);
  assert.equal(reasons(hub), "");
  const device = await start(sim, "meter-1", misspelt);
  assert.match(reasons(hub), report);

  for (const node of [hub, device]) await node.reconfigure({ plugins: { ...common, policy } });
  await sim.run(3000);
  assert.equal(reasons(hub), "");
  await sim.stop("meter-1");
  await sim.run(2 * driftMs);
  assert.doesNotMatch(reasons(hub), /rule/);
});

scenario("health names a confining rule whose first device never comes", once, async (sim) => {
  const hub = await start(sim, "hub", policy);
  await sim.run(driftMs);
  assert.match(reasons(hub), /no member matches the rule/);
});

scenario("health at once names a device that lacks the current rule", once, async (sim) => {
  const hub = await start(sim, "hub", policy);
  await start(sim, "meter-1", policy);
  assert.equal(reasons(hub), "");
  await start(sim, "meter-2", {});
  assert.match(reasons(hub), /the policy of meter-2 differs/);

  const changed = { allow: [{ ...policy.allow[0], publish: ["reading.{id}"] }] };
  await hub.reconfigure({ plugins: { ...common, policy: changed } });
  assert.match(reasons(hub), /the policy of meter-1, meter-2 differs/);
});

scenario("a confined node changes neither gossip keys nor members", once, async (sim) => {
  const hub = (await start(sim, "hub", policy)).membership!;
  const device = (await start(sim, "meter-1", policy)).membership!;
  const key = new Uint8Array(32).toBase64();
  const denied = { code: "permission_denied" };
  for (const operation of ["install", "use", "remove"] as const) {
    await assert.rejects(device.keyring(operation, key), denied);
  }
  await assert.rejects(device.forceLeave("hub"), denied);
  const internalQuery = () => device.query("_serf_install-key", new Uint8Array());
  await assert.rejects(async () => await Array.fromAsync(internalQuery()), denied);
  assert.equal((await device.keyring("list")).replies, 2);
  assert.equal((await hub.keyring("install", key)).replies, 2);
});
