// An operator's mistakes around confined devices are refused or reported.
import assert from "node:assert/strict";
import type { Node } from "../../../mod.ts";
import { isMisspelling } from "../../../plugins/communication/services/directory/misspelt_tags.ts";
import { driftMs } from "../../../plugins/communication/services/directory/policy_drift.ts";
import { simulatedNode, type Simulation } from "../../../simulation.ts";
import { scenario } from "../harness.ts";

const once = { seeds: 1, runs: 1, stopNodes: false } as const;
const policy = { allow: [{ tags: { role: "meter" }, only: true }] };
const encryptKey = new Uint8Array(32).fill(1).toBase64();
const common = { static: { seeds: ["hub:7000"] }, swim: { encryptKey }, raft: false };

async function start(
  sim: Simulation,
  name: string,
  rules: Partial<typeof policy>,
  tags: Record<string, string> = { role: "meter" },
): Promise<Node> {
  const node = name === "hub" ? {} : { type: "rhizomorph", metadata: tags } as const;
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

scenario("health names a device that a misspelt tag leaves unconfined", once, async (sim) => {
  const hub = await start(sim, "hub", policy);
  await start(sim, "meter-1", policy);
  await start(sim, "office", policy, { role: "api" });
  assert.equal(reasons(hub), "");
  await start(sim, "meter-2", policy, { role: "metre" });
  assert.match(
    reasons(hub),
    /meter-2 is not confined.* role=metre.*allow\[0\] asks for role=meter/,
  );
  await sim.stop("meter-2");
  await sim.run(3000);
  assert.doesNotMatch(reasons(hub), /not confined/);

  await start(sim, "meter-3", policy, { rol: "meter" });
  assert.match(reasons(hub), /meter-3 is not confined/);
  const intended = { allow: [...policy.allow, { tags: { rol: "meter" } }] };
  await hub.reconfigure({ plugins: { ...common, policy: intended } });
  assert.doesNotMatch(reasons(hub), /not confined/);
});

Deno.test("a tag that differs by a number, a label or a prefix is no misspelling", () => {
  for (const tag of ["role=Meter", "role=meters", "role=mter", "role=metar", "roel=meter"]) {
    assert.ok(isMisspelling(tag, "role=meter"), tag);
  }
  assert.ok(!isMisspelling("site=plant1", "site=plant2"));
  assert.ok(!isMisspelling("zone=west-a", "zone=west-b"));
  assert.ok(!isMisspelling("net=trusted", "net=untrusted"));
  assert.ok(!isMisspelling("net=internal", "net=external"));
});

scenario("health at once says that the full nodes lack the devices' rule", once, async (sim) => {
  const hub = await start(sim, "hub", policy);
  await start(sim, "meter-1", policy);
  await hub.reconfigure({ plugins: { ...common, policy: {} } });
  await sim.run(1000);
  assert.match(
    reasons(hub),
    /the policy of meter-1 has a rule with "only", and this node's has none/,
  );
  await hub.reconfigure({ plugins: { ...common, policy } });
  await sim.run(1000);
  assert.equal(reasons(hub), "");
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
