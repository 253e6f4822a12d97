// Read-only methods, and waiting until a session type can answer.
import assert from "node:assert/strict";
import { z } from "zod";
import { services } from "../../../core/contracts/services.ts";
import { codeOf, defineSession, type SessionContext } from "../../../mod.ts";
import { simulatedNode } from "../../../simulation.ts";
import { extendedScenario, scenario } from "../harness.ts";
import { once } from "./fixture.ts";
import { type Program, ProgramCluster, sleep } from "./program.ts";

const account = defineSession("account", {
  version: 1,
  shards: 4,
  state: z.object({ balance: z.int() }),
  events: z.int(),
  methods: {
    add: { input: z.object({ amount: z.int(), ms: z.int().default(0) }), output: z.int() },
    addOwnBalance: { input: z.void(), output: z.int() },
    balance: { input: z.void(), output: z.int(), readOnly: true },
    slowBalance: { input: z.int(), output: z.int(), readOnly: true },
    misuse: { input: z.int(), output: z.void(), readOnly: true },
  },
});
// deno-lint-ignore no-explicit-any -- any method may be named.
const misuses: ((context: SessionContext<{ balance: number }, any, number>) => unknown)[] = [
  ({ state }) => state.balance++,
  (context) => context.state = { balance: 99 },
  ({ publish }) => publish(1),
  ({ setTimer }) => setTimer("t", { method: "balance", after: 1 }),
  ({ clearTimer }) => clearTimer("t"),
  (context) => context.delete(),
];
const program: Program = (node) =>
  node.host(account, {
    create: () => ({ balance: 0 }),
    async add({ amount, ms }, { state }) {
      state.balance += amount;
      if (ms > 0) await sleep(ms);
      return state.balance;
    },
    addOwnBalance: async (_, { key, state }) =>
      state.balance += await node.session(account, key).balance(),
    balance: (_, { state }) => state.balance,
    slowBalance: (ms, { state }) => sleep(ms).then(() => state.balance),
    misuse: (at, context) => void misuses[at](context as never),
  });
const quick = { timeout: 300 };

scenario("reads wait for no handler, transaction body or other read", once, async (sim) => {
  const node = (await ProgramCluster.start(sim, "a", program)).node("a");
  const session = node.session(account, "k");
  await session.add({ amount: 1 });
  const slow = session.add({ amount: 1, ms: 3000 });
  await sim.run(100);
  assert.equal(await session.balance(undefined, quick), 1);
  assert.equal(
    await node.get(services).call("account", "balance", undefined, { ...quick, key: "k" }),
    1,
  );
  const reads = Array.from({ length: 20 }, () => session.slowBalance(200, quick));
  assert.deepEqual(new Set(await Promise.all(reads)), new Set([1]));
  await slow;
  assert.equal(await session.addOwnBalance(), 4);
  const isHeld = Promise.withResolvers();
  const outside = isHeld.promise.then(() => session.balance(undefined, quick));
  await node.transaction(async (tx) => {
    await tx.session(account, "k").add({ amount: 1 });
    assert.equal(await tx.session(account, "k").balance(), 5);
    isHeld.resolve();
    assert.equal(await outside, 4);
  });
  assert.equal(await session.balance(), 5);
});

scenario("a change in a read-only method is an error", once, async (sim) => {
  const node = (await ProgramCluster.start(sim, "a", program)).node("a");
  await node.session(account, "k").add({ amount: 1 });
  const error = { code: "internal", message: /account\/misuse is read-only/ };
  for (const at of misuses.keys()) {
    await assert.rejects(node.session(account, "k").misuse(at), error);
    await assert.rejects(node.transaction((tx) => tx.session(account, "k").misuse(at)), error);
  }
  assert.equal(await node.session(account, "k").balance(), 1);
});

scenario("a deposed primary answers no read", once, async (sim) => {
  const cluster = await ProgramCluster.start(sim, "abc", program);
  const owner = cluster.ownerOf("account", "k");
  const others = [..."abc"].filter((it) => it !== owner);
  sim.partition([owner], others);
  await cluster.node(others[0]).session(account, "k").add({ amount: 1 }, { timeout: "30s" });
  await assert.rejects(cluster.node(owner).session(account, "k").balance());
});

extendedScenario("reads see a transaction on all shards or on none, whatever crashes", {
  ...once,
  seeds: 3,
}, async (sim) => {
  const cluster = await ProgramCluster.start(sim, "abcde", program, "abc");
  const node = cluster.node("d");
  // The outcome reaches one shard late, so that readers can see it on the others first.
  sim.link("d", cluster.owners("account")[0], { delay: { kind: "constant", ms: 80 } });
  const keys = [...new Set(cluster.owners("account"))].map((it) => cluster.keyOn("account", it));
  assert.ok(keys.length > 1);
  // Each transaction raises all keys, so no read may return less than any earlier answer.
  let [known, reads, isOver] = [0, 0, false];
  const write = async () => {
    while (!isOver) {
      const raised = await node.transaction(async (tx) => {
        const all = keys.map((key) => tx.session(account, key).add({ amount: 1 }));
        return (await Promise.all(all))[0];
      }).catch((error) => codeOf(error) ? 0 : Promise.reject(error));
      known = Math.max(known, raised);
    }
  };
  const read = async (key: string) => {
    for (; !isOver; await sim.run(30)) {
      const floor = known;
      const balance = await cluster.node("e").session(account, key)
        .balance(undefined, { timeout: "60s" });
      assert.ok(balance >= floor, `${key} was read as ${balance} after ${floor} was answered`);
      known = Math.max(known, balance);
      reads++;
    }
  };
  const faults = async () => {
    for (const key of keys) {
      await sim.run(1500);
      await sim.restart(cluster.ownerOf("account", key));
      await sim.run(5000);
    }
    isOver = true;
  };
  await Promise.all([write(), faults(), ...keys.map(read)]);
  assert.ok(known > 5 && reads > 100, `${known} transactions and ${reads} reads`);
});

scenario("whenReady resolves once every shard answers, and otherwise says why", once, async (
  sim,
) => {
  const plugins = { static: { seeds: ["a:7000", "b:7000", "c:7000"] }, raft: true };
  const nodes = [];
  for (const name of "abc") nodes.push((await sim.node(name, simulatedNode({ plugins }))).value);
  const hosted = nodes.map(program);
  await assert.rejects(hosted[0].whenReady({ timeout: 0 }), { code: "timeout" });
  await hosted[0].whenReady();
  const keys = Array.from({ length: 16 }, (_, at) => `k${at}`);
  await Promise.all(keys.map((key) => nodes[0].session(account, key).add({ amount: 1 }, quick)));

  await sim.run(5000);
  sim.partition(["a"], ["b", "c"]);
  await sim.run(5000);
  await assert.rejects(hosted[0].whenReady({ timeout: "1s" }), {
    code: "timeout",
    message: /session type "account" was not ready.*shard \d.*in-sync copies/,
  });
  sim.heal();
  await hosted[0].whenReady({ timeout: "2m" });
  await hosted[0][Symbol.asyncDispose]();
  await assert.rejects(hosted[0].whenReady(), { code: "closed" });
});
