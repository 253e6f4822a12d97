// Coordination by whole nodes: locks, shared values, jobs, over crashes, pauses and partitions.
import assert from "node:assert/strict";
import { packTransaction } from "@mycnet/protocols/coordination";
import { z } from "zod";
import { codeOf, defineService, type Lock, type Node } from "../../../mod.ts";
import { type SimNode, simulatedNode, type Simulation } from "../../../simulation.ts";
import { coordination } from "../../../core/contracts/coordination.ts";
import { checkLinearizability, History, type SequentialModel } from "../../../testing.ts";
import { coordinationService } from "../../../plugins/cluster/coordination/raft/service.ts";
import { sampled } from "../../harness/seeds.ts";
import { extendedScenario, scenario } from "../harness.ts";

/** Full nodes `a`, `b` ..., of which the first founds the group; resolves when all that should vote do. */
async function group(sim: Simulation, size: number): Promise<SimNode<Node>[]> {
  const names = [..."abcdefg"].slice(0, size);
  const seeds = names.map((it) => `${it}:7000`);
  const nodes: SimNode<Node>[] = [];
  for (const name of names) {
    const raft = { bootstrap: name === "a", replaceAfter: "60s" };
    nodes.push(
      await sim.node(name, simulatedNode({ plugins: { static: { seeds }, file: {}, raft } })),
    );
  }
  const voters = size >= 5 ? 5 : size >= 3 ? 3 : 1;
  await settled(sim, nodes, voters);
  return nodes;
}

/** Waits until so many vote, and have all that was decided. */
async function settled(sim: Simulation, nodes: readonly SimNode<Node>[], voters: number) {
  for (;;) {
    const node = nodes.find(({ state }) => state === "running")!;
    const status = await node.value.get(coordination).status({ timeout: "60s" });
    if (status.voters.length === voters && status.spare === voters >> 1) return;
    await sim.run(500);
  }
}

/** Stops, cuts off and pauses nodes, a few at a time, and lets them be. */
async function trouble(sim: Simulation, nodes: readonly SimNode<Node>[], times: number) {
  const { random } = sim;
  for (let time = 0; time < times; time++) {
    await sim.run(random.float() * 3000);
    const node = random.pick(nodes);
    const forMs = random.float() * 15_000;
    const kind = random.pick(["crash", "pause", "split", "deafen", "full", "failing"]);
    sim.note(`trouble: ${kind} ${node.name} for ${forMs.toFixed(0)} ms`);
    if (kind === "crash") {
      node.crash({ loseUnsynced: random.chance(0.5) });
      await sim.run(forMs);
      await node.start();
    } else if (kind === "pause") node.pause(forMs);
    else if (kind === "full" || kind === "failing") {
      node.disk[kind] = true;
      await sim.run(forMs);
      node.disk[kind] = false;
    } else {
      const others = nodes.map(({ name }) => name).filter((it) => it !== node.name);
      using _cut = kind === "split"
        ? sim.partition([node.name], others)
        : sim.partitionOneWay(others, [node.name]);
      await sim.run(forMs);
    }
  }
}

extendedScenario(
  "a lock is held by one node at a time, with rising epochs, whatever dies or is cut off",
  { seeds: 4, maxVirtualMs: 900_000 },
  async (sim) => {
    const nodes = await group(sim, 5);
    const held = new Map<string, Lock>();
    let [epoch, taken, isOver] = [0, 0, false];
    const use = async (node: SimNode<Node>) => {
      while (!isOver) {
        const { name, incarnation } = node;
        if (node.state !== "running") {
          await sim.run(100);
          continue;
        }
        try {
          const lock = await node.value.lock("invoice", { wait: "20s" });
          if (node.incarnation !== incarnation || node.state !== "running") continue;
          for (const [other, { held: isHeld }] of held) {
            assert.ok(!isHeld, `${name} has the lock while ${other} holds it`);
          }
          assert.ok(lock.epoch > epoch, `${lock.epoch} after ${epoch}`);
          epoch = lock.epoch;
          held.set(name, lock);
          taken++;
          await sim.run(sim.random.float() * 500);
          if (node.incarnation === incarnation) await lock.release();
        } catch (error) {
          assert.ok(codeOf(error), `a failure without a code: ${error}`);
          await sim.run(100);
        }
      }
    };
    const users = nodes.map((it) => sim.track(`lock user ${it.name}`, use(it)));
    await trouble(sim, nodes, 6);
    const before = taken;
    await sim.until(() => taken > before + 5, 60_000);
    isOver = true;
    void users;
  },
);

extendedScenario(
  "what was written stays, and is written once, while the nodes that decide die one after another",
  { seeds: 4, maxVirtualMs: 900_000 },
  async (sim) => {
    const nodes = await group(sim, 3);
    const counter = (node: Node) => node.store("counters", z.int());
    let [told, unknown, isOver] = [0, 0, false];
    const count = async () => {
      while (!isOver) {
        const node = sim.random.pick(nodes);
        if (node.state !== "running") {
          await sim.run(50);
          continue;
        }
        unknown++; // A call on a node that crashes never ends.
        try {
          await counter(node.value).update("visits", (it) => (it ?? 0) + 1);
          told++;
          unknown--;
        } catch { /* It may have been written. */ }
        await sim.run(sim.random.float() * 100);
      }
    };
    const work = [1, 2].map((it) => sim.track(`counter ${it}`, count()));
    await trouble(sim, nodes, 4);
    isOver = true;
    void work;
    await sim.run(30_000);
    const value = await counter(nodes[0]!.value).get("visits", { timeout: "60s" }) ?? 0;
    assert.ok(told > 20, `${told}`);
    assert.ok(value >= told && value <= told + unknown, `${value} of ${told} and ${unknown}`);
  },
);

interface Asked {
  readonly key: string;
  readonly set?: number;
  readonly add?: number;
}

/** What one key of a store does: `add` answers with the sum, a read with what is there. */
const cell: SequentialModel<number, Asked, number> = {
  initial: 0,
  part: ({ key }) => key,
  step(value, { set, add = 0 }, output) {
    const next = set ?? value + add;
    return output === undefined || output === next ? [next] : [];
  },
};

extendedScenario(
  "what clients see of a store could come from a single node that never fails",
  { seeds: 2, maxVirtualMs: 900_000 },
  async (sim) => {
    const nodes = await group(sim, 3);
    const { random } = sim;
    const history = new History<Asked, number>();
    let isOver = false;
    const use = async (client: number) => {
      while (!isOver) {
        await sim.run(random.float() * 200);
        const node = random.pick(nodes);
        if (node.state !== "running") continue;
        const store = node.value.store("cells", z.int());
        const options = { timeout: "5s" };
        const key = random.pick(["x", "y"]);
        const value = random.below(1000);
        const [asked, run] = random.pick<[Asked, () => Promise<number>]>([
          [{ key }, async () => await store.get(key, options) ?? 0],
          [{ key, set: value }, () => store.set(key, value, options).then(() => value)],
          [{ key, add: 1 }, () => store.update(key, (it) => (it ?? 0) + 1, options)],
        ]);
        // A node that dies takes with it what it was asked.
        const late = () => sim.run(6000).then(() => Promise.reject(new Error("no answer")));
        const answer = () => Promise.race([run(), late()]);
        await history.record(client, asked, answer).catch(() => {});
      }
    };
    const clients = [1, 2, 3, 4].map((it) => sim.track(`client ${it}`, use(it)));
    await trouble(sim, nodes, 5);
    isOver = true;
    void clients;
    const result = checkLinearizability(cell, history.operations);
    assert.equal(result.verdict, "linearizable", "explanation" in result ? result.explanation : "");
    const answered = history.operations.filter(({ end }) => end !== undefined);
    assert.ok(answered.length > 50, `${answered.length} of ${history.operations.length}`);
  },
);

scenario(
  "a node that reaches no majority stops all the same, whatever it was asked meanwhile",
  { seeds: 1 },
  async (sim) => {
    const [node, ...others] = await group(sim, 3);
    for (const other of others) other.crash();
    const writing = node!.value.store("values", z.int()).set("x", 1).catch(codeOf);
    await sim.run(1000);
    const from = sim.now;
    await node!.stop();
    assert.ok(sim.now - from < 10_000, `after ${sim.now - from} ms`);
    assert.equal(await writing, "closed");
  },
);

const desk = defineService("desk", {
  version: 1,
  methods: { sell: { input: z.void(), output: z.string() } },
});

extendedScenario(
  "a side without a majority knows it within a lease, and serves nothing that needs one",
  { seeds: 3, maxVirtualMs: 300_000 },
  async (sim) => {
    const nodes = await group(sim, 5);
    const [a, b] = nodes;
    const seen: string[] = [];
    for (const { name, value } of [a!, b!]) {
      value.serve(desk, { sell: () => name }, { requires: "quorum" });
      void (async () => {
        for await (const event of value.events()) {
          if (event.type === "partition_detected") seen.push(`${name}: ${event.missing.join(" ")}`);
          if (event.type === "partition_healed") seen.push(`${name}: healed`);
        }
      })();
    }
    const sell = (node: SimNode<Node>) =>
      node.value.client(desk).sell(undefined, { node: node.name });
    await sim.run(1000);
    assert.equal(await sell(a!), "a");
    {
      using _cut = sim.partition(["a", "b"], ["c", "d", "e"]);
      await sim.run(12_000);
      assert.deepEqual(seen.sort(), ["a: c d e", "b: c d e"]);
      assert.match(
        a!.value.health().reasons.join(),
        /consensus is unavailable on this node.*c, d, e/,
      );
      await assert.rejects(sell(a!), { code: "no_quorum" });
      await assert.rejects(a!.value.lock("x", { wait: 0 }), { code: "no_quorum" });
      const lock = await nodes[2]!.value.lock("x", { wait: "20s" });
      await lock.release();
    }
    await sim.until(() => seen.filter((it) => it.endsWith("healed")).length === 2, 30_000);
    assert.equal(await sell(a!), "a");
    assert.ok((await a!.value.lock("x", { wait: "5s" })).held);
  },
);

extendedScenario(
  "a node may write more at once than the group takes, and read more than fits a message",
  { seeds: 1 },
  async (sim) => {
    const [, node] = await group(sim, 3);
    const numbers = node!.value.store("numbers", z.int());
    await Promise.all(Array.from({ length: 3000 }, (_, i) => numbers.set(`${i}`, i)));
    assert.equal((await numbers.list()).length, 3000);
    const texts = node!.value.store("texts", z.string());
    const large = "x".repeat(1_048_000);
    const options = { timeout: "60s" };
    await Promise.all(Array.from({ length: 20 }, (_, i) => texts.set(`${i}`, large, options)));
    assert.equal((await texts.list(options)).length, 20);
    for await (const all of texts.watchAll()) {
      assert.equal(all.length, 20);
      break;
    }
  },
);

scenario(
  "every node says the same of how many voters may be lost",
  { seeds: 2 },
  async (sim) => {
    const nodes = await group(sim, 3);
    const told = new Set<number>();
    for (const { value } of nodes) {
      for (let i = 0; i < 10; i++) told.add((await value.get(coordination).status()).spare);
    }
    assert.deepEqual([...told], [1]);
  },
);

scenario(
  "a client can neither end nor keep what another node holds",
  { seeds: 1, maxVirtualMs: 300_000 },
  async (sim) => {
    const [a, b] = await group(sim, 3);
    const seeds = ["a:7000", "b:7000", "c:7000"];
    const plugins = { static: { seeds }, raft: {} };
    const thief = await sim.node("thief", simulatedNode({ node: { type: "hyphae" }, plugins }));
    const lock = await a!.value.lock("safe");
    const { leader: node } = await a!.value.get(coordination).status();
    const raw = thief.value.client(coordinationService);
    const { entries: [entry] } = await thief.value.get(coordination).read(lock.record.table);
    const { table, key, session } = entry!;
    await raw.close({ session }, { node });
    const stealing = thief.value.get(coordination).commit({ then: [{ table, key }] });
    await assert.rejects(stealing, { code: "permission_denied" });
    await assert.rejects(b!.value.lock("safe", { wait: 0 }), { code: "lock_held" });
    assert.equal(await raw.renew({ session }, { node }), false);
    a!.crash();
    const keep = async () => {
      for (let i = 0; i < 100; i++) {
        await raw.renew({ session }, { node: "b" }).catch(() => {});
        await raw.renew({ session }, { node: "c" }).catch(() => {});
        await sim.run(500);
      }
    };
    const keeping = sim.track("thief", keep());
    await (await b!.value.lock("safe", { wait: "25s" })).release();
    void keeping;
  },
);

scenario(
  "a client that writes more than the group can take leaves room for the writes of others",
  { seeds: 1 },
  async (sim) => {
    const nodes = await group(sim, 3);
    const { leader: node } = await nodes[0]!.value.get(coordination).status();
    const plugins = { static: { seeds: [`${node}:7000`] } };
    const large = packTransaction({ then: [{ table: "t", key: "k", value: new Uint8Array(1e6) }] });
    const writer = async (name: string) => {
      const { value } = await sim.node(name, simulatedNode({ node: { type: "hyphae" }, plugins }));
      const raw = value.client(coordinationService);
      const session = await raw.open({ ttlMs: 10_000 }, { node });
      return () =>
        raw.commit({ session, answered: 1, commits: [[1, large]] }, {
          node,
          attempts: 1,
          timeout: 500,
        });
    };
    const [greedy, modest] = [await writer("greedy"), await writer("modest")];
    for (const it of nodes) if (it.name !== node) it.pause(300);
    for (let i = 0; i < 17; i++) greedy().catch(() => {});
    await sim.run(150);
    assert.equal(typeof (await modest())[0], "number", "the revision of a commit that held");
  },
);

scenario(
  "whoever watches hears of changes, though a member that he reaches has lost the others",
  { seeds: 2, maxVirtualMs: 300_000 },
  async (sim) => {
    const nodes = await group(sim, 3);
    const plugins = { static: { seeds: ["a:7000", "b:7000", "c:7000"] }, raft: {} };
    const names = ["u", "v", "w", "x", "y"];
    const seen = new Set<string>();
    const watch = async ({ name, value }: SimNode<Node>) => {
      for await (const record of value.store("values", z.int()).watch("x")) {
        if (record.value === 7) seen.add(name);
      }
    };
    for (const name of names) {
      void watch(await sim.node(name, simulatedNode({ node: { type: "rhizomorph" }, plugins })));
    }
    await sim.run(5000);
    const { leader } = await nodes[0]!.value.get(coordination).status();
    const [first, second, third] = nodes.toSorted((a) => a.name === leader ? -1 : 1);
    using _cut = sim.partition([third!.name], [first!.name, second!.name]);
    await sim.run(1000);
    await first!.value.store("values", z.int()).set("x", 7);
    await sim.until(() => seen.size === names.length, 30_000);
  },
);

extendedScenario(
  "a member that was replaced while it was away has its place among the others when it is back",
  { seeds: 2, maxVirtualMs: 900_000 },
  async (sim) => {
    const nodes = await group(sim, 4);
    const status = () => nodes[0]!.value.get(coordination).status({ timeout: "60s" });
    const lost = nodes.find(({ name }) => name !== "a")!;
    lost.crash();
    while ((await status()).voters.includes(lost.name)) await sim.run(1000);
    await lost.start();
    const from = sim.now;
    while (!(await status()).learners.includes(lost.name)) {
      assert.ok(sim.now - from < 60_000, "it does not come back");
      await sim.run(1000);
    }
  },
);

scenario(
  "a handler whose caller has given up costs its node neither its locks nor the writes of others",
  { seeds: 1 },
  async (sim) => {
    const [a] = await group(sim, 1);
    const declared = {
      node: { type: "rhizomorph" },
      plugins: { static: { seeds: ["a:7000"] }, raft: {} },
    } as const;
    const { value: node } = await sim.node("till", simulatedNode(declared));
    const numbers = node.store("numbers", z.int());
    const over = Promise.withResolvers<string>();
    node.serve(desk, {
      async sell() {
        await numbers.set("sold", 1); // The node's session begins within this call.
        return await over.promise;
      },
    });
    const selling = a!.value.client(desk).sell(undefined, { timeout: "3s" });
    await assert.rejects(selling, { code: "deadline_exceeded" });
    assert.equal(await numbers.get("sold"), 1);
    const lock = await node.lock("x");
    await sim.run(30_000);
    over.resolve("");
    assert.ok(lock.held);
  },
);

scenario(
  "reads that go out together are each answered, however large, many or wrong the others are",
  { seeds: 1 },
  async (sim) => {
    const [, node] = await group(sim, 3);
    const texts = node!.value.store("texts", z.string());
    const values = { small: "s", large: "x".repeat(1_000_000) };
    await texts.write(values);
    const keys = Array.from({ length: 3000 }, (_, i) => i % 100 === 0 ? "large" as const : "small");
    const reading = Promise.all(keys.map((key) => texts.get(key, { timeout: "60s" })));
    await assert.rejects(texts.get(""), { code: "invalid_argument", message: /key/ });
    assert.ok((await reading).every((it, i) => it === values[keys[i]]));
  },
);

for (const size of [3, 4, 5]) {
  extendedScenario(
    `in every partition of ${size} nodes the side with most voters alone writes, and all agree after it`,
    { seeds: 1, maxVirtualMs: 3_600_000 },
    async (sim) => {
      const nodes = await group(sim, size);
      const store = ({ value }: SimNode<Node>) => value.store("cuts", z.int());
      // The last node is always on the second side, so that no partition comes twice.
      const cuts = Array.from({ length: (1 << (size - 1)) - 1 }, (_, at) => at + 1);
      for (const cut of size === 3 ? cuts : sampled(cuts)) {
        const { voters } = await nodes[0]!.value.get(coordination).status();
        const side = (bit: number) =>
          nodes.filter((_, i) => (cut >> i & 1) === bit).map((it) => it.name);
        const most = [side(0), side(1)]
          .find((it) => it.filter((name) => voters.includes(name)).length > voters.length / 2)!;
        {
          using _cut = sim.partition(side(0), side(1));
          const written = await Promise.all(
            nodes.map((it) => store(it).set(it.name, cut).then(() => [it.name], () => [])),
          );
          assert.deepEqual(written.flat(), most);
        }
        for (const it of nodes) await store(it).get("a", { timeout: "60s" });
        await settled(sim, nodes, voters.length);
        const [first, ...others] = await Promise.all(nodes.map((it) => store(it).list()));
        for (const it of others) assert.deepEqual(it, first);
        for (const name of most) assert.equal(first!.find((it) => it.key === name)?.value, cut);
      }
    },
  );
}
