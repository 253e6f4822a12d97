// What release 10 holds back until it is finalized takes effect when the current code starts.
import assert from "node:assert/strict";
import { z } from "zod";
import { defineService, defineTable, type Node } from "../../mod.ts";
import { coordination } from "../../plugin.ts";
import { encodeFormat, formatRecord } from "../../plugins/shared/node/cluster_format.ts";
import { simulate, simulatedNode, type Simulation } from "../../simulation.ts";
import { byOwner, item, Items, keyOf, keysOf, patient } from "../simulation/indexes/fixture.ts";
import { Runtime } from "./runtimes.ts";

const ada = { owner: "ada" };
const indexes = { byOwner, byRank: { on: [], orderBy: "rank" } };
const policy = { allow: [{ types: ["rhizomorph"], read: ["sessions"] }] };

/** Declares a simulation that gets the `simulatedNode` of release 10. */
function upgradeTest(
  sentence: string,
  script: (sim: Simulation, oldNode: typeof simulatedNode) => Promise<void>,
): void {
  Deno.test(sentence, async () => {
    await using release = await Runtime.of(10);
    const old = await import(`file://${release.path}simulation.ts`);
    await simulate({ seed: 1, runs: 1 }, (sim) => script(sim, old.simulatedNode));
  });
}

async function undoFinalization(node: Node): Promise<void> {
  await node.get(coordination).commit({ then: [{ ...formatRecord, value: encodeFormat(9) }] });
}

/** Starts a host whose indexes lack the sessions without the ordered field. */
async function startItems(sim: Simulation, oldNode: typeof simulatedNode): Promise<Items> {
  const items = new Items(sim, item(), { policy });
  items.simulatedNode = oldNode;
  items.hosts.push(await items.add("a", "sclerotia"));
  await sim.run(2000);
  await undoFinalization(items.node);
  await items.deploy(item(indexes));
  return items;
}

upgradeTest(
  "an index gets the unordered sessions while queries and changes go on",
  async (sim, oldNode) => {
    const items = await startItems(sim, oldNode);
    await items.fill(3000, (at) => at % 2 === 0 ? { ...ada, rank: at } : ada);
    items.simulatedNode = simulatedNode;
    const caller = await items.add("caller", "rhizomorph");
    const query = caller.value.sessions(items.definition).index("byOwner", ada);
    assert.equal(await query.count(patient), 1500);
    const pages = query.watch({ order: "desc", limit: 1 })[Symbol.asyncIterator]();
    assert.equal((await pages.next()).value[0].key, keyOf(2998));

    await items.hosts[0].stop();
    await items.hosts[0].start();
    const local = items.index("byOwner", ada);
    const counts: number[] = [];
    // A patient call's backoff would outlast the backfill.
    while (counts.length === 0) {
      await local.count({ timeout: "5ms" }).then((it) => counts.push(it), () => sim.run(1));
    }
    for (let at = 1; counts.at(-1) !== 3000; at += 2) {
      assert.ok(at < 400, `${counts}`);
      counts.push(await local.count({ timeout: "100ms" }));
      await items.set(keyOf(at), { rank: -at });
    }
    assert.ok(counts.some((it) => it > 1500 && it < 3000), `${counts}`);
    while ((await pages.next()).value[0].key !== keyOf(2999));
    await pages.return!();
    await sim.run(5000);
    assert.deepEqual((await items.keys("byOwner", ada)).sort(), keysOf(3000));
    assert.deepEqual(await items.check("byOwner"), []);
  },
);

upgradeTest(
  "an index gets the unordered sessions as `migrate` converts them",
  async (sim, oldNode) => {
    const items = await startItems(sim, oldNode);
    const stored = [
      { owner: "ADA" },
      { owner: "ADA", place: 1 },
      { owner: "ADA", rank: 2 },
      { other: 1 },
    ];
    await items.fill(40, (at) => stored[at % 4]);
    items.migrate = ({ place }) => place === undefined ? ada : { ...ada, rank: place };
    await items.deploy(item(indexes, { stateVersion: 2 }));
    assert.equal(await items.index("byOwner", ada).count(patient), 10);

    items.simulatedNode = simulatedNode;
    await items.deploy(items.definition);
    assert.deepEqual((await items.keys("byOwner", ada)).sort(), keysOf(40));
    assert.deepEqual(await items.keys("byOwner", { owner: "ADA" }), []);
    assert.deepEqual(await items.check("byOwner"), []);
  },
);

upgradeTest(
  "records from before an expiry rule get their life at the upgrade",
  async (sim, oldNode) => {
    const parts = {
      state: z.object({ user: z.string() }),
      indexes: { byUser: { on: ["user"] } },
      shards: 2,
    };
    let logins = defineTable("login", parts);
    let start = oldNode;
    const host = await sim.node("a", async (host, context) => {
      const node = await start({ plugins: { file: {}, raft: { bootstrap: true } } })(host, context);
      node.host(logins);
      return node;
    });
    const restart = async (): Promise<void> => {
      await host.stop();
      await host.start();
    };
    const insert = (key: string) => host.value.table(logins).insert(key, { user: "ada" }, patient);
    // An index query extends no life.
    const count = () => host.value.table(logins).index("byUser", { user: "ada" }).count(patient);
    for (const key of keysOf(8)) await insert(key);
    await undoFinalization(host.value);
    logins = defineTable("login", { ...parts, expireAfter: "1m" });
    await restart();
    await insert("new");
    await sim.run(120_000);
    assert.equal(await count(), 8);

    start = simulatedNode;
    await restart();
    await sim.run(55_000);
    assert.equal(await count(), 8);
    await sim.run(30_000);
    assert.equal(await count(), 0);
  },
);

upgradeTest("a newer caller repeats a key at the old server that has it", async (sim, oldNode) => {
  const methods = { pay: { input: z.void(), output: z.string() } };
  const till = defineService("till", { version: 1, methods });
  const plugins = { static: { seeds: ["a:7000"] }, raft: true };
  const worker = { node: { type: "rhizomorph" }, plugins };
  const fullNode = await sim.node("a", oldNode({ plugins }));
  await sim.run(2000);
  await undoFinalization(fullNode.value);
  const charges: string[] = [];
  const servers = [await sim.node("s1", oldNode(worker)), await sim.node("s2", oldNode(worker))];
  for (const { name, value } of servers) {
    await value.serve(till, { pay: () => `${charges.push(name)}` }).whenReady();
  }
  const caller = await sim.node("caller", simulatedNode(worker));
  await sim.run(5000);

  const pay = () => caller.value.client(till).pay(undefined, { idempotencyKey: "order-1" });
  for (let repeat = 0; repeat < 6; repeat++) assert.equal(await pay(), "1");
  await sim.stop(charges[0]);
  await assert.rejects(pay(), { mayHaveRun: true });
  assert.equal(charges.length, 1);
});
