// A key that gets three times as many calls as it can serve.
import assert from "node:assert/strict";
import { z } from "zod";
import { defineSession } from "../../../mod.ts";
import { simulatedNode } from "../../../simulation.ts";
import { once } from "../coordination/fixture.ts";
import { scenario } from "../harness.ts";

const methods = { add: { input: z.int(), output: z.int() } };
const counter = defineSession("counter", { version: 1, shards: 1, state: z.int(), methods });
const plugins = { raft: true, static: { seeds: ["a:7000"] } };
const options = { timeout: "1s" };

async function start(sim, ids) {
  const nodes = [];
  for (const id of ids) nodes.push((await sim.node(id, simulatedNode({ plugins }))).value);
  const counts = { started: 0 };
  await nodes[0].host(counter, {
    create: () => 0,
    async add(ms, context) {
      counts.started++;
      await new Promise((resolve) => setTimeout(resolve, ms));
      return ++context.state;
    },
  }).whenReady();
  await sim.run(3000);
  return { nodes, counts, session: nodes[0].session(counter, "k") };
}

const call = (node) => node.session(counter, "k").add(50, options);
const transaction = (node) => node.transaction((tx) => tx.session(counter, "k").add(50), options);
for (
  const [name, ids, send] of [["one caller", "a", call], ["three callers", "abc", call], [
    "transactions",
    "a",
    transaction,
  ]]
) {
  scenario(`a busy key keeps its rate, and discards no work: ${name}`, once, async (sim) => {
    const { nodes, counts, session } = await start(sim, ids);
    for (let at = 0; at < 300; at++) {
      send(nodes[at % nodes.length]).catch(() => {});
      await sim.run(17);
    }
    await sim.run(2000);
    const stored = await session.add(0);
    assert.equal(stored, counts.started);
    assert.ok(stored >= 90, `${stored}`);
  });
}

scenario("slow calls that fit into their timeouts are not refused", once, async (sim) => {
  const { session } = await start(sim, "a");
  for (let count = 0; count < 4; count++) await session.add(900, options);
  await Promise.all(Array.from({ length: 5 }, () => session.add(900, { timeout: "5s" })));
});

scenario("a slow key refuses no work for other keys", once, async (sim) => {
  const { nodes } = await start(sim, "abc");
  const senders = [
    (node, key, ms, options) => node.session(counter, key).add(ms, options),
    (node, key, ms, options) => node.transaction((tx) => tx.session(counter, key).add(ms), options),
  ];
  for (const send of senders) {
    await Promise.all(nodes.map((it) => send(it, "slow", 1000, { timeout: "20s" })));
    await Promise.all(nodes.map((it) => send(it, "fast", 20, options)));
  }
});

scenario("slow inputs do not get a key's fast calls refused", once, async (sim) => {
  const { nodes } = await start(sim, "abc");
  for (const callers of [nodes, Array(4).fill(nodes[0])]) {
    const sessions = callers.map((it) => it.session(counter, "k"));
    await Promise.all(sessions.map((it) => it.add(2000, { timeout: "20s" })));
    await Promise.all(sessions.map((it) => it.add(20, options)));
  }
});

scenario("one late commit does not make a key look slow", once, async (sim) => {
  const add = { ...methods.add, outsideEffects: false };
  const pure = defineSession("pure", { version: 1, shards: 1, state: z.int(), methods: { add } });
  const nodes = new Map();
  for (const id of "abcd") nodes.set(id, (await sim.node(id, simulatedNode({ plugins }))).value);
  let owner;
  for (const id of "bc") {
    nodes.get(id).host(pure, {
      create: () => 0,
      async add(ms, context) {
        owner = id;
        await new Promise((resolve) => setTimeout(resolve, ms));
        return ++context.state;
      },
    });
  }
  await sim.run(6000);
  const send = (id) => nodes.get(id).session(pure, "k").add(5, { timeout: 800 });
  const burst = () => Promise.all(["a", "d", owner].map(send));
  await send("d");
  sim.pause(owner === "b" ? "c" : "b", 650);
  await burst();
  await burst();
});

scenario("refused transactions do not hold a busy key for a round trip", once, async (sim) => {
  const { nodes: [, remote] } = await start(sim, "ab");
  sim.network.setDefault({ delay: { kind: "constant", ms: 10 } });
  let committed = 0;
  const send = () =>
    remote.transaction((tx) => tx.session(counter, "k").add(0), options)
      .then(() => committed++, () => {});
  const rateAt = async (perSecond) => {
    for (let sent = 0; sent < 5 * perSecond; sent++) {
      if (sent === 3 * perSecond) committed = 0;
      void send();
      await sim.run(1000 / perSecond);
    }
    return committed / 2;
  };
  const withinCapacity = await rateAt(35);
  const overloaded = await rateAt(125);
  assert.ok(overloaded >= 0.9 * withinCapacity, `${overloaded} of ${withinCapacity}`);
  await sim.run(2000);
});
