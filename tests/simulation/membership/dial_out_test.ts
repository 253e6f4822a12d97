// A link that answers outweighs gossip, and a node that can only dial out is a member all the same.
import assert from "node:assert/strict";
import { z } from "zod";
import { MycnetError, peers } from "../../../core/mod.ts";
import type { Node } from "../../../mod.ts";
import { type SimNode, simulatedNode, type Simulation } from "../../../simulation.ts";
import { extendedScenario, scenario } from "../harness.ts";

const once = { seeds: 1, stopNodes: false };

function member(type: "sclerotia" | "rhizomorph", gossips = true) {
  const plugins = { swim: gossips && { insecure: true }, static: { seeds: ["a:7000", "b:7000"] } };
  return simulatedNode({ node: { type }, plugins });
}

/** Two hubs, and an office that has no link to "edge". `seen` has each one's events about it. */
async function observers(sim: Simulation) {
  const nodes = [
    await sim.node("a", member("sclerotia")),
    await sim.node("b", member("sclerotia")),
    await sim.node("office", member("rhizomorph")),
  ];
  const seen = nodes.map(({ value }) => {
    const types: string[] = [];
    value.membership!.onMember(({ type, member }) => {
      if (member.id === "edge" && ["joined", "failed", "left"].includes(type)) types.push(type);
    });
    return types;
  });
  const allSee = (state: string) =>
    nodes.every(({ value }) => value.membership!.member("edge")?.state === state);
  return { office: nodes[2], seen, allSee };
}

const room = ({ value }: SimNode<Node>) => value.presence("room", z.string());

scenario("a worker behind NAT is a healthy member until it stops or crashes", once, async (sim) => {
  const { office, seen, allSee } = await observers(sim);
  sim.nat("edge");
  const edge = await sim.node("edge", member("rhizomorph"));
  await room(edge).track("ada", "online");
  await sim.run(30_000);
  sim.changeAddress("edge");
  await sim.run(40_000);
  assert.ok(allSee("alive"));
  assert.equal((await room(office).list()).length, 1);
  assert.deepEqual(edge.value.health().reports.swim, { status: "healthy" });
  assert.equal(edge.value.membership!.members().filter((it) => it.state === "alive").length, 4);

  await edge.stop();
  await sim.until(() => allSee("left"), 1000);
  await edge.start();
  await sim.until(() => allSee("alive"), 6000);
  edge.crash({ connections: "silent" });
  await sim.until(() => allSee("dead"), 17_000);
  for (const types of seen) assert.deepEqual(types, ["joined", "left", "joined", "failed"]);
});

scenario(
  "a worker behind NAT exchanges user events and tags, and sees failures",
  once,
  async (sim) => {
    const { office, allSee } = await observers(sim);
    sim.nat("edge");
    const edge = (await sim.node("edge", member("rhizomorph"))).value.membership!;
    await sim.until(() => allSee("alive") && edge.members().length === 4);
    const heard: number[] = [];
    for (const it of [edge, office.value.membership!]) {
      it.onEvent("deploy", ({ payload }) => void heard.push(payload[0]));
    }
    edge.event("deploy", Uint8Array.of(7));
    edge.setTags({ colour: "red" });
    await sim.run(3000);
    assert.deepEqual(heard, [7, 7]);
    assert.equal(office.value.membership!.member("edge")!.tags.colour, "red");
    assert.throws(() => edge.query("load", new Uint8Array()), { code: "unavailable" });
    office.crash({ connections: "silent" });
    await sim.until(() => edge.member("office")!.state === "dead", 15_000);
  },
);

for (const type of ["rhizomorph", "sclerotia"] as const) {
  extendedScenario(`a ${type} that moves behind NAT and back does not flap`, once, async (sim) => {
    const { seen, allSee } = await observers(sim);
    const { value: edge } = await sim.node("edge", member(type));
    await sim.run(5000);
    const nat = sim.nat("edge");
    await sim.run(20_000);
    // Among so few members, its own probes keep the router open. A suspicion starts the check.
    sim.pause("edge", 3500);
    await sim.run(20_000);
    assert.ok(sim.logs.some((it) => it.message.includes("a member through its links")));
    assert.equal(edge.health().reports.swim!.status, "healthy");
    nat[Symbol.dispose]();
    await sim.run(120_000);
    assert.ok(allSee("alive"));
    const query = edge.membership!.query("load", new Uint8Array(), { ack: true });
    assert.equal((await Array.fromAsync(query)).length, 4);
    for (const types of seen) assert.deepEqual(types, ["joined"]);
  });
}

scenario(
  "a node that returns without gossip is present while its link answers",
  once,
  async (sim) => {
    const { office, allSee } = await observers(sim);
    const edge = await sim.node(
      "edge",
      (host, context) => member("rhizomorph", context.incarnation === 1)(host, context),
    );
    await sim.until(() => allSee("alive"));
    await edge.stop();
    await edge.start();
    await room(edge).track("ada", "online");
    await sim.run(30_000);
    assert.equal((await room(office).list()).length, 1);
    edge.crash();
    await sim.until(() => allSee("dead"), 1000);
  },
);

scenario("a dormant link to a silent host does not outweigh gossip", once, async (sim) => {
  const swim = { insecure: true, probeInterval: "100ms", probeTimeout: "50ms", suspicionMin: 0 };
  const start = simulatedNode({ plugins: { swim, static: { seeds: ["a:7000"] } } });
  const { value: a } = await sim.node("a", start);
  for (const name of "bc") await sim.node(name, start);
  await sim.run(15_000);
  const seen: string[] = [];
  a.membership!.onMember(({ type }) => void seen.push(type));
  sim.crash("c", { connections: "silent" });
  await sim.until(() => seen.includes("failed"), 1400);
  await sim.run(10_000);
  assert.deepEqual(seen, ["suspected", "failed"]);
});

scenario("a report that meets a full link arrives later", once, async (sim) => {
  const { allSee } = await observers(sim);
  sim.nat("edge");
  const edge = await sim.node("edge", member("rhizomorph"));
  await sim.until(() => allSee("alive"), 30_000);
  const links = sim.nodes.slice(0, 2).map(({ value }) => value.get(peers).link("office"));
  for (const link of links) {
    link.send = () => {
      throw new MycnetError("overloaded", "the send queue is full");
    };
  }
  await edge.stop();
  await sim.run(2000);
  for (const link of links) delete link.send;
  await sim.until(() => allSee("left"), 60_000);
});
