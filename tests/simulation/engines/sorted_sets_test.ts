// What the contract of an engine gives a feature that no layer beneath it knows.
import assert from "node:assert/strict";
import { z } from "zod";
import { defineSession } from "../../../mod.ts";
import { backups } from "../../../plugin.ts";
import { EngineRunner } from "../../../plugins/data/shards/engines/engine_runner.ts";
import { extendedScenario, scenario } from "../harness.ts";
import { Cluster, once, queueOf } from "../queues/fixture.ts";
import plugin, { addInHandler, sortedSets } from "./sorted_sets.ts";

const patient = { timeout: "120s" };
const sets = ["chess", "go", "größe: 19", "poker"];
const player = defineSession("player", {
  version: 1,
  shards: 2,
  state: z.int(),
  methods: { win: { input: z.tuple([z.string(), z.int()]), output: z.int() } },
});

function hostPlayers(node) {
  node.host(player, {
    create: () => 0,
    win([set, points], context) {
      addInHandler(context, set, [context.key, points]);
      if (points < 0) throw new Error("that is no win");
      return context.state += points;
    },
  });
}

const start = (sim, names: string) =>
  Cluster.start(sim, names, hostPlayers, { "sorted-sets": { use: plugin } });
const win = (node, name: string, set: string, points: number) =>
  node.session(player, name).win([set, points], patient);
const ranking = (node, set: string) => node.get(sortedSets).ask(set, "ranking", null, patient);

async function fill(node): Promise<void> {
  for (const set of sets) {
    await node.get(sortedSets).ask(set, "add", { gains: [["ada", 9], ["bob", 2]] }, patient);
  }
}

async function assertFilled(node): Promise<void> {
  for (const set of sets) assert.deepEqual(await ranking(node, set), [["bob", 2], ["ada", 9]]);
  const counts = await node.get(sortedSets).askAll("countMembers", null, patient);
  assert.equal(counts.reduce((sum, it) => sum + it), 2 * sets.length);
}

extendedScenario("an engine's rows survive the loss of each host in turn", once, async (sim) => {
  const { hosts } = await start(sim, "abc");
  await fill(hosts[0].value);
  for (const [at, host] of hosts.entries()) {
    host.crash();
    await assertFilled(hosts[(at + 1) % 3].value);
    await host.start();
    await sim.run(30_000);
  }
});

scenario("an engine is backed up, and restored into another cluster", once, async (sim) => {
  const old = await start(sim, "abc");
  await fill(old.node);
  const file = await Array.fromAsync(old.node.get(backups).take());
  const { node } = await start(sim, "x");
  await node.get(backups).restore(() => file);
  await assertFilled(node);
  await assert.rejects(node.get(backups).restore(() => file), { code: "already_exists" });
});

extendedScenario(
  "the outbox reaches an engine once for each commit",
  { ...once, seeds: 10 },
  async (sim) => {
    const cluster = await start(sim, "abc");
    const { node, hosts } = cluster;
    await assert.rejects(win(node, "ada", "go", -1));
    for (let round = 0; round < 4; round++) {
      const wins = sets.flatMap((set) => [win(node, "ada", set, 2), win(node, "bob", set, 1)]);
      await sim.run(Math.random() * 20);
      const victim = hosts[1 + round % 2];
      victim.crash();
      await Promise.all(wins);
      await victim.start();
      await sim.run(30_000);
    }
    await node.transaction((tx) => tx.session(player, "bob").win(["go", 10]));
    await sim.run(5000);
    for (const set of sets) {
      const expected = set === "go" ? [["ada", 8], ["bob", 14]] : [["bob", 4], ["ada", 8]];
      assert.deepEqual(await ranking(node, set), expected);
    }
    assert.equal(cluster.reasons, "");
  },
);

for (const types of [["player"], ["player", "mycnet.queues"], ["player", "sorted-sets"]]) {
  scenario(`a restore of ${types.join(" and ")} delivers each message once`, once, async (sim) => {
    const { node } = await start(sim, "a");
    await node.queue(queueOf()).add(1);
    // The receiver cannot be reached, so the backup has messages that are on their way.
    const client = node.get(sortedSets);
    client.ask = () => Promise.reject(new Error("unreachable"));
    for (let round = 0; round < 3; round++) await win(node, "ada", "go", 1);
    const file = await Array.fromAsync(node.get(backups).take());
    delete client.ask;
    await sim.run(15_000);
    await node.get(backups).restore(() => file, { types, overwrite: true });
    await sim.run(5000);
    assert.deepEqual(await ranking(node, "go"), [["ada", 3]]);
  });
}

scenario("a retry that arrives while rows are loaded decides nothing again", once, async (sim) => {
  const { node } = await start(sim, "a");
  const { call } = EngineRunner.prototype;
  using _restore = { [Symbol.dispose]: () => void (EngineRunner.prototype.call = call) };
  EngineRunner.prototype.call = function (...values) {
    return Promise.all([call.apply(this, values), call.apply(this, values)]).then(([it]) => it);
  };
  await fill(node);
  await assertFilled(node);
});

scenario("a transaction cannot call an engine that has no handler for it", once, async (sim) => {
  const { node } = await start(sim, "a");
  const { type } = node.get(sortedSets);
  await assert.rejects(
    node.transaction((tx) => tx.session(type, "go").add({ gains: [] })),
    /cannot be called in a transaction/,
  );
});
