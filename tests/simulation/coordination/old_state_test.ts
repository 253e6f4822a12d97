// Nodes start from earlier copies of their folders. What a majority has lost is reported.
import assert from "node:assert/strict";
import { z } from "zod";
import { coordination } from "../../../core/contracts/coordination.ts";
import type { Node } from "../../../mod.ts";
import { type SimNode, simulatedNode, type Simulation } from "../../../simulation.ts";
import { copyFolder, putFolderBack } from "../folder_copy.ts";
import { extendedScenario, scenario } from "../harness.ts";
import { raftFiles, storeOf } from "./damage.ts";
import { changeGroup, cluster, once } from "./fixture.ts";

const timeout = "60s";
const orders = (node: SimNode<Node>) => node.value.store("orders", z.string());
const reasons = (node: SimNode<Node>) => node.value.health().reasons.join();
const contradicted = /lost acknowledged writes: its log contradicts.*coordination recover/;
const refused = /lost acknowledged writes, so this node refuses it/;

async function untilHealthy(sim: Simulation, nodes: readonly SimNode<Node>[]): Promise<void> {
  await sim.until(() => nodes.every((it) => reasons(it) === ""), 60_000);
}

/** Only a and b get a write. Then a starts from an older folder, and forms a majority with c. */
async function fork(sim: Simulation, takeAway: (b: SimNode<Node>) => Promise<Disposable | void>) {
  const [user, a, b, c] = await cluster(sim);
  await orders(user).set("tea", "open");
  await user.stop();
  await sim.run(1000);
  const copy = await copyFolder(a);
  c.crash();
  await orders(a).set("tea", "paid");
  await sim.run(1000);
  using _cut = await takeAway(b) ?? undefined;
  a.crash();
  await putFolderBack(a, copy);
  await Promise.all([a.start(), c.start()]);
  for (let at = 0; at < 20; at++) await orders(c).set(`jam-${at}`, "open", { timeout });
  return { a, b, c };
}

const absences = {
  "is cut off": (sim) => Promise.resolve(sim.partition(["b"], ["a", "c"])),
  "has crashed": (_, b) => Promise.resolve(b.crash()),
  "has stopped": (_, b) => b.stop(),
};

for (const [absence, takeAway] of Object.entries(absences)) {
  extendedScenario(
    `a member that ${absence} keeps the write that a majority loses`,
    once,
    async (sim) => {
      const { a, b, c } = await fork(sim, (b) => takeAway(sim, b));
      if (b.state !== "running") await b.start();
      await sim.until(() => contradicted.test(reasons(b)), 30_000);
      await sim.until(() => /voters do not answer \("b"\)/.test(reasons(a) + reasons(c)), 30_000);

      // It stays stopped after a restart, also while no leader contradicts it.
      a.crash();
      await sim.restart("b");
      const files = await raftFiles(b);
      await assert.rejects(orders(c).set("oil", "open"), { code: /no_quorum|lease_lost/ });
      assert.match(reasons(b), contradicted);
      assert.deepEqual(await raftFiles(b), files);

      await a.start();
      await changeGroup(b.value, "recover");
      await untilHealthy(sim, [a, b, c]);
      assert.equal(await orders(a).get("tea", { timeout }), "paid");
    },
  );
}

scenario("a recovery on the majority's side takes the stopped member back", once, async (sim) => {
  const { a, b, c } = await fork(sim, (b) => b.stop());
  await b.start();
  await sim.until(() => contradicted.test(reasons(b)), 30_000);
  await changeGroup(c.value, "recover");
  await untilHealthy(sim, [a, b, c]);
  assert.equal(await orders(b).get("jam-19", { timeout }), "open");
});

scenario("a member that was away during a recovery raises no alarm", { seeds: 3 }, async (sim) => {
  const [user, a, b, c] = await cluster(sim);
  await orders(user).set("tea", "paid");
  await sim.run(1000);
  const cut = sim.partition(["b"], ["a", "c", "user"]);
  await changeGroup(a.value, "recover");
  await sim.run(10_000);
  cut[Symbol.dispose]();
  await sim.run(20_000);
  await untilHealthy(sim, [user, a, b, c]);
  assert.equal(await orders(user).get("tea"), "paid");
  assert.deepEqual(sim.logs.filter((it) => /lost acknowledged/.test(it.message)), []);
});

/** The only full node, a worker that watches a key, and a copy from before that key's last writes. */
async function hubWithCopy(sim: Simulation) {
  const [user, hub] = await cluster(sim, "a");
  await orders(hub).set("tea", "open");
  const watched: (string | undefined)[] = [];
  Array.fromAsync(orders(user).watch("tea"), (it) => watched.push(it.value)).catch(() => {});
  await sim.run(1000);
  const copy = await copyFolder(hub);
  for (let at = 0; at < 10; at++) await orders(hub).set("tea", "paid");
  await sim.run(1000);
  return { user, hub, copy, watched };
}

scenario(
  "a client refuses an old copy of its leader until the original is back",
  once,
  async (sim) => {
    const { user, hub, copy, watched } = await hubWithCopy(sim);
    hub.crash();
    const original = await copyFolder(hub);
    await putFolderBack(hub, copy);
    await hub.start();
    await sim.until(() => refused.test(reasons(user)), 30_000);

    // The copy's revision passes the one that the client has seen.
    for (let at = 0; at < 30; at++) await orders(hub).set("tea", "forked");
    await assert.rejects(orders(user).get("tea"), { code: "no_quorum", message: refused });
    await assert.rejects(user.value.lock("till", { wait: "5s" }), { code: "no_quorum" });
    assert.equal(watched.at(-1), "paid");

    hub.crash();
    await putFolderBack(hub, original);
    await hub.start();
    await untilHealthy(sim, [user]);
    assert.equal(await orders(user).get("tea"), "paid");
  },
);

scenario("an old copy that has a client's session commits nothing for it", once, async (sim) => {
  const [user, hub] = await cluster(sim, "a");
  const copy = await copyFolder(hub);
  let epoch = 0;
  for (let at = 0; at < 10; at++) {
    await using lock = await user.value.lock("till");
    epoch = lock.epoch;
  }
  hub.crash();
  await putFolderBack(hub, copy);
  await hub.start();
  await assert.rejects(orders(user).set("tea", "open"), { code: /no_quorum|lease_lost/ });
  assert.equal(await orders(hub).get("tea"), undefined);

  await changeGroup(hub.value, "recover");
  await using lock = await user.value.lock("till", { wait: timeout });
  assert.ok(lock.epoch > epoch);
  assert.equal(reasons(user), "");
});

scenario(
  "a client and its watch follow a group that an operator has bootstrapped",
  once,
  async (sim) => {
    const { user, hub, watched } = await hubWithCopy(sim);
    hub.crash();
    for (const name of (await raftFiles(hub)).keys()) await storeOf(hub).remove(name);
    await hub.start();
    await sim.run(1000);
    await changeGroup(hub.value, "bootstrap");
    await orders(hub).set("tea", "new", { timeout });
    await sim.until(() => watched.at(-1) === "new", 30_000);
    await orders(user).set("tea", "paid", { timeout }).catch(() => {}); // Its lease may end first.
    assert.ok(await orders(user).get("tea"));
    assert.equal(reasons(user), "");
  },
);

const seeds = ["a:7000", "b:7000", "c:7000"];
const configOf = (raft: boolean) => ({ plugins: { static: { seeds }, file: {}, raft } });

/** Three voters. The names in `withoutRaft` start without the plugin. */
async function voters(sim: Simulation, withoutRaft = new Set<string>()): Promise<SimNode<Node>[]> {
  const nodes: SimNode<Node>[] = [];
  for (const name of "abc") {
    const start = (host, context) => simulatedNode(configOf(!withoutRaft.has(name)))(host, context);
    nodes.push(await sim.node(name, start));
  }
  const engine = nodes[0].value.get(coordination);
  while ((await engine.status({ timeout })).spare < 1) await sim.run(500);
  return nodes;
}

scenario(
  "a linked voter without Raft is absent, also for a follower's restart",
  once,
  async (sim) => {
    const withoutRaft = new Set<string>();
    const [a, , c] = await voters(sim, withoutRaft);
    withoutRaft.add("b");
    await sim.restart("b");
    await sim.run(10_000);
    assert.match(reasons(a), /voters do not answer \("b"\).*`raft` plugin/);
    for (const node of [a, c]) assert.match(node.value.health().waitingFor!, /back in sync: "b"/);

    withoutRaft.clear();
    await sim.restart("b");
    await sim.until(() => [a, c].every((it) => it.value.health().waitingFor === undefined), 5000);
    assert.equal(reasons(a), "");
  },
);

scenario("a reload does not take a vote away", once, async (sim) => {
  const [a, b] = await voters(sim);
  await sim.run(1000);
  const { pending } = await b.value.reconfigure(configOf(false));
  assert.deepEqual(
    pending.find((it) => it.key === "plugins.raft")?.reason,
    '"raft" holds a Raft vote',
  );
  await sim.run(10_000);
  assert.equal((await a.value.get(coordination).status()).spare, 1);
});
