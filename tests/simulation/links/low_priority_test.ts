// A transfer of low priority fills a path, and the calls beside it hardly notice.
import assert from "node:assert/strict";
import { z } from "zod";
import { defineService, type Node, type NodeOptions } from "../../../mod.ts";
import { simulatedNode, type Simulation } from "../../../simulation.ts";
import { scenario } from "../harness.ts";
import { networks } from "../overload.ts";

const once = { seeds: 1, stopNodes: false };
const meter = defineService("meter", {
  version: 1,
  methods: { read: { input: z.void(), output: z.int() } },
});
const seconds = 8;

async function start(sim: Simulation, name: string, node: NodeOptions["node"]): Promise<Node> {
  const plugins = { relay: {}, static: { seeds: ["hub:7000"] } };
  return (await sim.node(name, simulatedNode({ node, plugins }))).value;
}

/** Sends a transfer and calls beside it. Returns the slowest call and the share of the line used. */
async function callBesideTransfer(sim: Simulation, from: Node, to: Node, bytesPerSecond: number) {
  to.serve(meter, { read: () => 21 });
  to.bulk.handle("archive", (transfer) => transfer.accept().pipeTo(new WritableStream()));
  const { read } = from.client(meter);
  await read();
  const data = sim.random.bytes(seconds * bytesPerSecond);
  const sinceMs = sim.now;
  let tookMs: number | undefined;
  const sending = from.bulk.send(to.id, "archive", () => new Blob([data]).stream()).finally(() =>
    tookMs = sim.now - sinceMs
  );
  let slowestMs = 0;
  while (tookMs === undefined) {
    const calledMs = sim.now;
    await read();
    slowestMs = Math.max(slowestMs, sim.now - calledMs);
    await sim.run(100);
  }
  await sending;
  return { slowestMs, utilization: 1000 * seconds / tookMs };
}

for (
  const { path, bytesPerSecond, allowedMs } of [
    { path: "a relay", bytesPerSecond: 1_000_000, allowedMs: 250 },
    { path: "a slow relay", bytesPerSecond: 125_000, allowedMs: 350 },
    { path: "a slow link", bytesPerSecond: 125_000, allowedMs: 350 },
  ]
) {
  scenario(`a transfer over ${path} delays no call`, once, async (sim) => {
    const hub = await start(sim, "hub", {});
    const office = await start(sim, "office", { type: "rhizomorph" });
    sim.nat("device");
    const device = await start(sim, "device", { type: "rhizomorph", bindAddress: false });
    sim.nat("office");
    await sim.run(1000);
    const delay = { kind: "constant", ms: 10 } as const;
    sim.link("office", "hub", { delay, bytesPerSecond });
    sim.link("hub", "device", { delay });
    const receiver = path.includes("relay") ? device : hub;
    const result = await callBesideTransfer(sim, office, receiver, bytesPerSecond);
    assert.ok(result.slowestMs < allowedMs, `a call took ${result.slowestMs} ms`);
    assert.ok(result.utilization > 0.8, `${result.utilization} of the line was used`);
  });
}

scenario("a transfer does not take a varying round trip for a queue", once, async (sim) => {
  const hub = await start(sim, "hub", {});
  const office = await start(sim, "office", { type: "rhizomorph" });
  await sim.run(1000);
  const network = networks["a jittery link"];
  sim.link("office", "hub", network);
  const { utilization } = await callBesideTransfer(sim, office, hub, network.bytesPerSecond!);
  assert.ok(utilization > 0.7, `${utilization} of the line was used`);
});
