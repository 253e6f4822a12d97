// A backup is one point in time, whatever happens while it is taken.
import assert from "node:assert/strict";
import { z } from "zod";
import { backups } from "../../../plugin.ts";
import { Term } from "../../../plugins/data/replication_log/shard/term.ts";
import { CutRows } from "../../../plugins/data/shards/store/cuts/cut_rows.ts";
import { ShardParticipant } from "../../../plugins/data/shards/transactions/shard_participant.ts";
import { simulate, type Simulation } from "../../../simulation.ts";
import { sampled } from "../../harness/seeds.ts";
import { scenario, withSeed } from "../harness.ts";
import { assertHeals } from "../liveness.ts";
import { account, Bank, contentsOf, numbered, once, other, patient } from "./fixture.ts";

const accounts = numbered(12);
/** They are raised one after another, and then a store's key. */
const steps = ["s0", "s1", "s2", "s3", "s4"];

function startLoad(sim: Simulation, node): AsyncDisposable {
  const { random } = sim;
  let isRunning = true;
  const repeat = async (work) => {
    for (let round = 1; isRunning; round++) await work(round).then(() => sim.run(random.below(80)));
  };
  const transfer = () =>
    node.transaction(async (tx) => {
      if (random.chance(0.3)) await tx.use(other);
      await tx.session(account, random.pick(accounts)).add(-7);
      await tx.session(account, random.pick(accounts)).add(7);
    }).catch(() => {});
  const raise = async (round) => {
    for (const key of steps) await node.session(account, key).add(1, patient);
    const store = node.store("rounds", z.int());
    while (!await store.set("round", round).catch(() => false));
  };
  const loops = [raise, transfer, transfer, transfer].map(repeat);
  return { [Symbol.asyncDispose]: () => (isRunning = false, Promise.all(loops)) };
}

async function checkConsistent(file: Uint8Array[]): Promise<void> {
  const { balances, values: { round = 0 } } = await contentsOf(file);
  const total = accounts.reduce((sum, it) => sum + balances[it], 0);
  assert.equal(total, 100 * accounts.length, "inconsistent: the total has changed");
  const chain = [...steps.map((it) => balances[it] ?? 0), round];
  const isInOrder = chain.every((it, at) => at === 0 || it <= chain[at - 1]);
  assert.ok(isInOrder && chain[0] <= round + 1, `inconsistent: effects without causes in ${chain}`);
}

async function injectFault(sim: Simulation, { hosts }: Bank): Promise<void> {
  const { random } = sim;
  const host = random.pick(hosts);
  const fault = random.pick(["crash", "pause", "split", "stop"]);
  await sim.run(random.float() * 600);
  const others = [..."abcwz"].filter((it) => it !== host.name);
  using _cut = fault === "split" ? sim.partition([host.name], others) : undefined;
  if (fault === "crash") host.crash();
  else if (fault === "stop") await host.stop();
  else if (fault === "pause") host.pause(3000);
  await sim.run(3001);
  if (fault === "crash" || fault === "stop") await host.start();
}

async function backupsUnderLoad(sim: Simulation, hasFaults: boolean): Promise<void> {
  const bank = await Bank.start(sim, "abc");
  const worker = await bank.add("w", "rhizomorph");
  const taker = await bank.add("z", "sclerotia", false);
  await bank.fill(accounts, 100);
  // The shards hear of a cut at different moments.
  sim.link("z", "a", { delay: { kind: "constant", ms: 1 } });
  sim.link("z", "b", { delay: { kind: "constant", ms: 25 } });
  {
    await using _load = startLoad(sim, worker.value);
    for (let round = 0; round < 5; round++) {
      const fault = hasFaults && injectFault(sim, bank);
      await sim.run(sim.random.float() * 300);
      const file = [];
      for await (const part of taker.value.get(backups).take()) {
        file.push(part);
        await sim.run(50);
      }
      await checkConsistent(file);
      await fault;
    }
  }
  await assertHeals(sim, [...bank.hosts, worker, taker]);
}

scenario(
  "backups are consistent under transactions and faults",
  { ...once, seeds: 5 },
  (sim) => backupsUnderLoad(sim, true),
);

const planted = {
  "holds nothing back": [Term, "hold", () => new DisposableStack()],
  "saves no old rows": [CutRows, "set", () => {}],
  "ignores decisions": [ShardParticipant, "transactionIds", () => ({ prepared: [], decided: [] })],
};
for (const [fault, [{ prototype }, method, value]] of sampled(Object.entries(planted))) {
  Deno.test(`the check catches a backup that ${fault}`, async () => {
    const original = Object.getOwnPropertyDescriptor(prototype, method);
    using _undo = { [Symbol.dispose]: () => Object.defineProperty(prototype, method, original) };
    Object.defineProperty(prototype, method, { value });
    await assert.rejects(async () => {
      for (let seed = 1; seed <= 10; seed++) {
        await simulate(withSeed(once, seed), (sim) => backupsUnderLoad(sim, false));
      }
    }, /inconsistent/);
  });
}

scenario(
  "sessions that are created or deleted during a backup do not change it",
  once,
  async (sim) => {
    const bank = await Bank.start(sim, "abc");
    await bank.fill(numbered(5000));
    const before = await bank.balances();
    const parts = bank.node.get(backups).take();
    const start = (await parts.next()).value;
    await bank.fill(["a", "k02000x", "z", ...numbered(500)]);
    for (const key of ["k00000", "k03000", "k04999"]) await bank.session(key).close();
    bank.hosts[1].crash();
    assert.deepEqual((await contentsOf([start, ...await Array.fromAsync(parts)])).balances, before);
  },
);

scenario("large states that change together during a backup do not fail", once, async (sim) => {
  const definition = { ...account, session: { ...account.session, shards: 1 } };
  const bank = await Bank.start(sim, "a", { definition });
  for (const key of accounts) await bank.session(key).note("x".repeat(1_000_000));
  await bank.fill(accounts, 100);
  const parts = bank.node.get(backups).take();
  const start = (await parts.next()).value;
  await bank.fill(accounts);
  await checkConsistent([start, ...await Array.fromAsync(parts)]);
});

scenario("the saved rows are deleted when the backup's node has crashed", once, async (sim) => {
  const bank = await Bank.start(sim, "abc");
  await bank.fill(numbered(200));
  const { bytes } = bank.node.sessions(account);
  const before = await bytes();
  await bank.hosts[2].value.get(backups).take().next();
  await bank.fill(numbered(200));
  assert.ok(await bytes() > 2 * before);
  await assert.rejects(bank.backUp(), { code: "conflict", message: /another backup.*c/ });
  bank.hosts[2].crash();
  await sim.run(40_000);
  assert.equal(await bytes(), before);
  await bank.backUp();
});
