// Nodes that are slow, silent now and then, or whose links break again and again: who says so, what
// becomes of calls, and that all is forgiven in the end. The stories are those of others: health
// that flaps, everybody condemned at once, and scores that keep an idle server idle.
import assert from "node:assert/strict";
import type { Node } from "../../../mod.ts";
import type { SimNode, Simulation } from "../../../simulation.ts";
import { extendedScenario, scenario, World } from "../harness.ts";

const slow = { delay: { kind: "constant", ms: 80 } } as const;
const fast = { delay: { kind: "constant", ms: 0.5 } } as const;

/** What a node says from now on of the health of others. */
function told(sim: Simulation, { name, value }: SimNode<Node>): readonly string[] {
  const lines: string[] = [];
  const read = async () => {
    for await (const event of value.events()) {
      const { type } = event;
      if (type === "node_healthy" || type === "node_degraded" || type === "node_unhealthy") {
        lines.push(`${event.node.id} ${type.slice("node_".length)}`);
      }
    }
  };
  read().catch((error) => sim.fail(`reading the events of ${name} failed`, error));
  return lines;
}

function healthOf({ value }: SimNode<Node>, id: string): string | undefined {
  return value.members().find((it) => it.id === id)?.health;
}

/** Calls that each server gets of those made in `ms`. */
async function shares(world: World, ms: number): Promise<readonly number[]> {
  const { book, servers, sim } = world;
  book.byServer.clear();
  await sim.run(ms);
  return servers.map(({ name }) => book.byServer.get(`${name}#1`) ?? 0);
}

extendedScenario(
  "a server behind a slow line is degraded, says why, and has its full part again when the line is mended",
  { seeds: 1, network: fast },
  async (sim) => {
    const world = await World.start(sim, { servers: 3, callers: 1 });
    const [caller] = world.callers;
    const events = told(sim, caller);
    world.load("again", { width: 2, timeoutMs: 5000, pauseMs: 40 });
    await sim.run(1000);
    sim.link(caller.name, "s1", slow);
    await sim.until(() => healthOf(caller, "s1") === "degraded", 10_000);
    const { vitals } = caller.value.members().find(({ id }) => id === "s1")!;
    assert.match(vitals!.reason!, /^the latency is 1\d\d ms$/);
    assert.ok(vitals!.quality < 0.6, `${vitals!.quality}`);
    sim.link(caller.name, "s1", fast);
    await sim.until(() => healthOf(caller, "s1") === "healthy", 10_000);
    await sim.run(25_000);
    const [mended, ...others] = await shares(world, 10_000);
    await world.rest();
    world.book.assertAllAnswered();
    assert.deepEqual(events, ["s1 degraded", "s1 healthy"]);
    assert.ok(mended > 0.6 * Math.min(...others), `${mended} calls beside ${others}`);
  },
);

scenario(
  "where all servers are slow at once it is the caller or its line, and none is blamed or left out",
  { seeds: 1, network: fast },
  async (sim) => {
    const world = await World.start(sim, { servers: 4, callers: 1 });
    const [caller] = world.callers;
    const events = told(sim, caller);
    world.load("again", { width: 2, timeoutMs: 5000, pauseMs: 40 });
    for (const { name } of world.servers) sim.link(caller.name, name, slow);
    const counts = await shares(world, 15_000);
    await world.rest();
    world.book.assertAllAnswered();
    assert.ok(Math.min(...counts) > 0.5 * Math.max(...counts), `${counts}`);
    assert.deepEqual(events, []);
  },
);

extendedScenario(
  "a server that stalls again and again stays degraded in between, and does not flap",
  { seeds: 1, network: fast },
  async (sim) => {
    const world = await World.start(sim, { servers: 3, callers: 1 });
    const [caller] = world.callers;
    const [server] = world.servers;
    const events = told(sim, caller);
    world.load("again", { width: 2, timeoutMs: 10_000 });
    for (let i = 0; i < 6; i++) {
      server.pause(1300);
      await sim.run(5000);
    }
    assert.deepEqual(events, ["s1 degraded"]);
    await sim.until(() => healthOf(caller, "s1") === "healthy", 60_000);
    const [mended, ...others] = await shares(world, 20_000);
    await world.rest();
    world.book.assertAllAnswered();
    assert.ok(mended > 0.6 * Math.min(...others), `${mended} calls beside ${others}`);
  },
);

scenario(
  "a node whose links break as soon as they are up is degraded, though each of its pings is answered",
  { seeds: 1, network: fast },
  async (sim) => {
    const world = await World.start(sim, { servers: 3, callers: 1 });
    const [caller] = world.callers;
    world.load("again", { width: 2, timeoutMs: 10_000 });
    for (let i = 0; i < 6; i++) {
      sim.reset(caller.name, "s1");
      await sim.run(1000);
    }
    await world.whole();
    assert.equal(healthOf(caller, "s1"), "degraded");
    await sim.until(() => healthOf(caller, "s1") === "healthy", 120_000);
    await world.rest();
    world.book.assertAllAnswered();
  },
);

scenario(
  "what was known of a server when it was last linked counts for no more than a minute",
  { seeds: 1, network: fast },
  async (sim) => {
    const world = await World.start(sim, { servers: 2, callers: 1 });
    const [caller] = world.callers;
    for (const [awayMs, health] of [[30_000, "degraded"], [70_000, "healthy"]] as const) {
      using cut = sim.partition([caller.name], ["s1"]);
      await sim.run(awayMs);
      cut[Symbol.dispose]();
      await world.whole();
      await sim.run(1000);
      assert.equal(healthOf(caller, "s1"), health, `after ${awayMs} ms`);
    }
  },
);

scenario(
  "a caller that is too busy to listen finds no server slow",
  { seeds: 1, network: fast },
  async (sim) => {
    const world = await World.start(sim, { servers: 3, callers: 1 });
    const [caller] = world.callers;
    const events = told(sim, caller);
    world.load("again", { width: 2, timeoutMs: 5000 });
    for (let i = 0; i < 40; i++) {
      caller.pause(200);
      await sim.run(200.5); // Too short a moment for any answer.
    }
    assert.deepEqual(events, []);
    await world.rest();
    world.book.assertAllAnswered();
  },
);
