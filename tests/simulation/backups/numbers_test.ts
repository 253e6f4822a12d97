// The numbers that others keep do not go back when a backup is restored into a new cluster.
import assert from "node:assert/strict";
import { z } from "zod";
import { defineQueue, defineWorkflow } from "../../../mod.ts";
import { replicationLog } from "../../../plugin.ts";
import { subscribeInput } from "../../../plugins/communication/gateways/http/sessions.ts";
import type { Simulation } from "../../../simulation.ts";
import { extendedScenario, scenario } from "../harness.ts";
import { Bank, once } from "./fixture.ts";

const mail = defineQueue("mail", { version: 1, input: z.int() });
const emptyState = {
  sequence: 0,
  apply() {},
  checkpoint() {},
  snapshot: () => [],
  clear() {},
  load() {},
};

/** Starts a cluster whose program leads an election and hosts a log from its start. */
async function start(sim: Simulation, names: string) {
  const latest = { leadership: 0, shard: 0 };
  const bank = await Bank.start(sim, names, {
    setUp(node) {
      node.elect("chief", ({ epoch, signal }) => {
        latest.leadership = epoch;
        return new Promise((resolve) => signal.addEventListener("abort", resolve));
      });
      const lead = ({ epoch }) => void (latest.shard = epoch);
      const log = { name: "journal", shards: 1, durability: "memory" };
      node.get(replicationLog).host(log, () => ({ ...emptyState, lead }));
    },
  });
  return { bank, latest };
}

async function nextEvent(bank: Bank, key: string): Promise<number> {
  await bank.session(key).announce(-1);
  for await (const { sequence, value } of bank.session(key).subscribe({ after: 0 })) {
    if (value === -1) return sequence;
  }
}

/** Has the cluster give out one number of each kind. */
async function numbersOf(sim: Simulation, { bank, latest }): Promise<Record<string, number>> {
  const { node } = bank;
  await sim.run(5000);
  await using lock = await node.lock("ledger");
  return {
    ...latest,
    lock: lock.epoch,
    fence: lock.fence.fencingEpoch,
    primary: await node.store("settings", z.int()).set("limit", 1),
    latent: await node.store("hints", z.int(), { tier: "latent" }).set("limit", 1),
    restoredEvent: await nextEvent(bank, "ada"),
    firstEvent: await nextEvent(bank, "bob"),
    newSession: await nextEvent(bank, "cy"),
  };
}

function assertBeyond(now: Record<string, number>, before: Record<string, number>): void {
  for (const [kind, number] of Object.entries(now)) {
    assert.ok(number > before[kind], `${kind}: ${number} after ${before[kind]}`);
    assert.ok(Number.isSafeInteger(number), kind);
  }
}

/** Returns the backup of a cluster, which has gone on and was then lost. */
async function lostCluster(sim: Simulation) {
  const old = await start(sim, "a");
  const { node } = old.bank;
  await old.bank.fill(["bob"]);
  for (const event of [1, 2]) await old.bank.session("ada").announce(event);
  const revision = await node.store("settings", z.int()).set("old", 1);
  const file = await old.bank.backUp();
  for (let round = 0; round < 200; round++) await node.store("settings", z.int()).set("busy", 1);
  const numbers = await numbersOf(sim, old);
  await old.bank.hosts[0].stop();
  return { file, numbers, revision };
}

for (const types of [undefined, ["account"]]) {
  extendedScenario(
    `numbers rise across two restores of ${types ?? "everything"}`,
    once,
    async (sim) => {
      const { file, numbers } = await lostCluster(sim);
      let before = numbers;
      // The same file twice, so the last cluster cannot learn of the one before it.
      for (const names of ["bcd", "e"]) {
        const next = await start(sim, names);
        await next.bank.restore(file, { types });
        const now = await numbersOf(sim, next);
        assertBeyond(now, before);
        before = now;
        for (const host of next.bank.hosts) host.crash();
      }
    },
  );
}

scenario("an old revision matches no restored key", once, async (sim) => {
  const { file, numbers } = await lostCluster(sim);
  const { bank } = await start(sim, "b");
  await bank.restore(file);
  const { revision } = await bank.node.store("settings", z.int()).record("old");
  assert.ok(revision > numbers.primary);
});

for (const options of [{}, { types: ["account"], key: "ada" }]) {
  const name = `a subscriber resumes only after a restored event (${options.key ?? "all"})`;
  scenario(name, once, async (sim) => {
    const { file } = await lostCluster(sim);
    const { bank } = await start(sim, "b");
    await bank.restore(file, options);
    const ada = bank.session("ada");
    for (const event of [7, 8]) await ada.announce(event);
    await assert.rejects(ada.subscribe({ after: 3 }).next(), { code: "not_found" });
    const events = [];
    for await (const event of ada.subscribe({ after: 1 })) if (events.push(event) === 3) break;
    assert.deepEqual(events.map((it) => it.value), [2, 7, 8]);
    assert.equal(events[0].sequence, 2);
    const headers = { "last-event-id": `${events[1].sequence}` };
    const resumed = subscribeInput(new Request("http://gateway/", { headers }), undefined);
    for await (const event of ada.subscribe(resumed)) {
      assert.deepEqual(event, events[2]);
      break;
    }
  });
}

scenario("a restored key without events continues above its lost ones", once, async (sim) => {
  const { file, numbers } = await lostCluster(sim);
  const { bank } = await start(sim, "b");
  await bank.restore(file, { types: ["account"], key: "bob" });
  assert.ok(await nextEvent(bank, "bob") > numbers.firstEvent);
});

scenario("the ids of jobs and transactions are not given out again", once, async (sim) => {
  const idsOf = async ({ node }: Bank) => [
    (await node.queue(mail).add(1)).id,
    await node.transaction((tx) => Promise.resolve(tx.id)),
  ];
  const old = await Bank.start(sim, "a");
  const saved = await idsOf(old);
  const file = await old.backUp();
  const lost = await idsOf(old);
  const bank = await Bank.start(sim, "b");
  await bank.restore(file);
  assert.equal(new Set([...saved, ...lost, ...await idsOf(bank)]).size, 6);
});

scenario("a step keeps its idempotency key", once, async (sim) => {
  const order = defineWorkflow("order", { version: 1, input: z.int(), output: z.void() });
  const keys: string[] = [];
  const setUp = (node) =>
    node.host(order, async (_, run) => {
      await run.sleep("wait", "20s");
      await run.step("charge", ({ idempotencyKey }) => void keys.push(idempotencyKey));
    });
  const old = await Bank.start(sim, "a", { setUp });
  await old.node.workflow(order, "first").start(1);
  const file = await old.backUp();
  await sim.until(() => keys.length === 1);
  await (await Bank.start(sim, "b", { setUp })).restore(file);
  await sim.until(() => keys.length === 2);
  assert.equal(keys[1], keys[0]);
});

scenario("a cluster's own backup ends no term", once, async (sim) => {
  const { bank, latest } = await start(sim, "a");
  const file = await bank.backUp();
  const before = { ...latest };
  await using _lock = await bank.node.lock("ledger");
  const { warnings } = await bank.restore(file, { overwrite: true });
  await sim.run(5000);
  assert.deepEqual([latest, warnings], [before, []]);
});

scenario("a restore names the locks that keep their epoch", once, async (sim) => {
  const { file } = await lostCluster(sim);
  const { bank } = await start(sim, "b");
  await using lock = await bank.node.lock("ledger");
  const { warnings } = await bank.restore(file);
  assert.match(warnings.join(), /locks keep an epoch.*: "ledger"\./);
  assert.ok(lock.held);
});

scenario("a later region has a higher epoch, and an earlier one is named", once, async (sim) => {
  const { file, numbers } = await lostCluster(sim);
  const bank = await Bank.start(sim, "b", { plugins: { replication: {} } });
  await using _earlier = await bank.node.memory("scores", { bytes: 65_536 });
  const { warnings } = await bank.restore(file);
  assert.match(warnings.join(), /memory regions keep an epoch.*: "scores"\./);
  await using later = await bank.node.memory("tickets", { bytes: 65_536 });
  assert.ok(later.epoch > numbers.primary);
});
