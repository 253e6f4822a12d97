// Backups of a cluster whose disks are full.
import assert from "node:assert/strict";
import { z } from "zod";
import { scenario } from "../harness.ts";
import { account, Bank, contentsOf, numbered, once } from "./fixture.ts";

const keys = numbered(8);
const payers = keys.map((it) => `payer-${it}`);
const hasty = { timeout: "3s" };
const filler = "x".repeat(500_000);

/** Changes the accounts until they refuse. Returns the acknowledged balances. */
async function fillShards(bank: Bank): Promise<Record<string, number>> {
  const acknowledged = Object.fromEntries(keys.map((key) => [key, 100]));
  await Promise.all(keys.map(async (key) => {
    try {
      for (let round = 0; round < 8; round++) {
        await bank.session(key).note(`${round}`.repeat(filler.length), hasty);
        acknowledged[key] = await bank.session(key).add(1, hasty);
      }
    } catch {
      // The disk is full.
    }
  }));
  return acknowledged;
}

/** Moves money between the payers, so that the disks fill up in the middle of some transactions. */
async function transfer({ node, sim }: Bank, isRunning: () => boolean): Promise<void> {
  while (isRunning()) {
    await node.transaction(async (tx) => {
      await tx.session(account, sim.random.pick(payers)).add(-7);
      await tx.session(account, sim.random.pick(payers)).add(7);
    }, hasty).catch(() => {});
    await sim.run(10);
  }
}

async function fillRaft(bank: Bank): Promise<void> {
  const store = bank.node.store("filler", z.string());
  await assert.rejects(async () => {
    for (let round = 0; round < 40; round++) await store.set("key", filler, hasty);
  }, { code: "deadline_exceeded", remedy: /full disk/ });
}

for (
  const [hosts, full, isRaftFull] of [
    ["a", "a", false],
    ["a", "a", true],
    ["abc", "a", true],
    ["abc", "abc", false],
    ["abc", "abc", true],
  ]
) {
  const name = `"${hosts}" is backed up with "${full}" full${isRaftFull ? ", Raft too" : ""}`;
  scenario(name, once, async (sim) => {
    const bank = await Bank.start(sim, hosts);
    await bank.fill([...keys, ...payers], 100);
    await bank.node.store("settings", z.int()).set("limit", 7);
    for (const host of bank.hosts) host.disk.full = full.includes(host.name);
    let isFilling = true;
    const transfers = [1, 2, 3].map(() => transfer(bank, () => isFilling));
    const acknowledged = await fillShards(bank);
    isFilling = false;
    await Promise.all(transfers);
    if (isRaftFull) await fillRaft(bank).catch((error) => assert.notEqual(hosts, full, error));
    await sim.run(30_000);

    const file = await bank.backUp();
    const { balances, values } = await contentsOf(file);
    assert.equal(values.limit, 7);
    for (const key of keys) assert.ok(balances[key] >= acknowledged[key], key);
    assert.equal(payers.reduce((sum, it) => sum + balances[it], 0), 100 * payers.length);
    const fresh = await Bank.start(sim, "x");
    await fresh.restore(file);
    assert.deepEqual(await fresh.balances(), balances);
    for (const host of bank.hosts) host.disk.full = false;
  });
}
