// Checks the promise of each stream of a page through each event.
import assert from "node:assert/strict";
import type { Node } from "../../../mod.ts";
import { type SimNode, simulatedNode, type Simulation } from "../../../simulation.ts";
import { restartPlugins } from "../../harness/reload.ts";
import { base, gatewayFor, PageNetwork } from "../gateway/page_network.ts";
import { scenario } from "../harness.ts";
import { pageStreams, published, type Seen, Site } from "./page_streams.ts";

interface World {
  readonly sim: Simulation;
  readonly server: SimNode<Node>;
  readonly gateway: SimNode<Node>;
  readonly network: PageNetwork;
  readonly site: Site;
}

const options = { seeds: 1, runs: 1, stopNodes: false };

/** Opens all streams, and lets an event happen while they flow. */
async function follow(sim: Simulation, event: (world: World) => Promise<unknown>) {
  const site = new Site();
  const common = { static: { seeds: ["server:7000"] }, file: {}, raft: {} };
  const startServer = simulatedNode({ plugins: { ...common, raft: { bootstrap: true } } });
  const server = await sim.node("server", async (host, context) => {
    const node = await startServer(host, context);
    site.serve(node);
    return node;
  });
  const worker = (plugins: object) =>
    simulatedNode({ node: { type: "rhizomorph" }, plugins: { ...common, ...plugins } });
  const entry = { ...gatewayFor(published), recheckInterval: "5s" };
  const gateway = await sim.node("gateway", worker({ "public-gateway": entry }));
  const writer = await sim.node("writer", worker({}));
  await sim.run(10_000);
  const network = new PageNetwork(() => gateway.value);
  const all = pageStreams.map((stream) => {
    const seen: Seen = { items: [], isOver: false };
    stream.follow(base, { fetch: network.fetch }, seen.items)
      .catch((error) => seen.error = error)
      .then(() => seen.isOver = true);
    return { stream, seen };
  });
  await sim.run(2000);
  const produced = site.produce(writer.value);
  await sim.run(5000);
  await event({ sim, server, gateway, network, site });
  await sim.track("the writer", produced);
  await sim.run(60_000);
  return { site, all };
}

async function crash({ sim }: World, node: SimNode<Node>): Promise<void> {
  node.crash();
  await sim.run(3000);
  await node.start();
}

async function restart(node: SimNode<Node>): Promise<void> {
  await node.stop();
  await node.start();
}

const events: Record<string, (world: World) => Promise<unknown>> = {
  "a crash of the server": (world) => crash(world, world.server),
  "a stop of the server": ({ server }) => restart(server),
  "a reload of the server": ({ sim, server }) => sim.track("reload", restartPlugins(server.value)),
  async "a crash of the gateway"(world) {
    world.network.goOffline();
    await crash(world, world.gateway);
    world.network.goOnline();
  },
  "a stop of the gateway": ({ gateway }) => restart(gateway),
  "a reload of the gateway": ({ sim, gateway }) =>
    sim.track("reload", restartPlugins(gateway.value)),
  async "a spell offline"({ sim, network }) {
    network.goOffline();
    await sim.run(20_000);
    network.goOnline();
  },
};

for (const [name, event] of Object.entries(events)) {
  scenario(`each stream of a page keeps its promise through ${name}`, options, async (sim) => {
    const { site, all } = await follow(sim, event);
    for (const { stream, seen } of all) {
      try {
        stream.check(seen, site);
      } catch (cause) {
        throw new Error(`${stream.name}: ${stream.promise}`, { cause });
      }
    }
  });
}

scenario("a slow link fails no stream of a page, and causes no gap", options, async (sim) => {
  const { site, all } = await follow(sim, () => {
    const delay = { kind: "exponential", minMs: 300, meanMs: 50 } as const;
    return Promise.resolve(sim.link("gateway", "server", { bytesPerSecond: 20_000, delay }));
  });
  for (const { stream, seen } of all) {
    assert.ifError(seen.error);
    assert.ok(!seen.items.includes("gap"), stream.name);
    stream.check(seen, site);
  }
});

scenario("each stream of a page ends once its client is refused", options, async (sim) => {
  const { site, all } = await follow(sim, ({ site }) => Promise.resolve(site.isAllowed = false));
  const codes = all.map(({ stream, seen }) => `${stream.name}: ${seen.error?.code}`);
  // A raw body has no place for the reason.
  const codeOf = (name: string) => name === "download" ? "unreachable" : "permission_denied";
  assert.deepEqual(codes, pageStreams.map(({ name }) => `${name}: ${codeOf(name)}`));
  assert.deepEqual(site.stored, []);
});
