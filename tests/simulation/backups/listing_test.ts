// Listing and counting the sessions of a type.
import assert from "node:assert/strict";
import { Buffer } from "node:buffer";
import { defineSession } from "../../../mod.ts";
import { ShardCopy } from "../../../plugins/data/shards/store/copy/shard_copy.ts";
import { extendedScenario, scenario } from "../harness.ts";
import { account, accountParts, Bank, numbered, once, patient } from "./fixture.ts";

const keysOf = (entries) => entries.map((it) => it.key);
const byCodePoint = (a, b) => Buffer.compare(Buffer.from(a), Buffer.from(b));

scenario("keys are listed by code point, stored or not", { ...once, seeds: 6 }, async (sim) => {
  const { random } = sim;
  const definition = defineSession("account", { ...accountParts, shards: 1 + random.below(3) });
  const bank = await Bank.start(sim, "a", { definition });
  const letters = [..." !a\\%\uffff😀"];
  const randomKey = () =>
    Array.from({ length: 1 + random.below(4) }, () => random.pick(letters)).join("");
  const keys = new Set<string>();
  for (let round = 0; round < 3; round++) {
    assert.equal(await bank.node.sessions(account).count(), keys.size); // It also stores the rows.
    const added = Array.from({ length: 200 }, randomKey);
    await bank.fill(added);
    added.forEach((it) => keys.add(it));
    for (const key of keys) {
      if (random.chance(0.1)) await bank.session(key).close().then(() => keys.delete(key));
    }
    const sorted = [...keys].sort(byCodePoint);
    assert.deepEqual(keysOf(await bank.list()), sorted);
    for (let query = 0; query < 20; query++) {
      const [prefix, after] = [random.pick(["", ...letters]), randomKey()];
      assert.deepEqual(
        keysOf(await bank.list({ prefix, after })),
        sorted.filter((it) => it.startsWith(prefix) && byCodePoint(it, after) > 0),
      );
    }
  }
});

scenario("a listing has states, sizes and times, and caches nothing", once, async (sim) => {
  const bank = await Bank.start(sim, "a");
  const odd = 'a"\n\0b';
  await bank.session(odd).later({ method: "add", after: 1e6 });
  await bank.session("large").note("x".repeat(900_000));
  const bytes = await bank.node.sessions(account).bytes();
  assert.ok(bytes > 900_000 && bytes < 901_000, `${bytes}`);
  const { get } = ShardCopy.prototype;
  using _spy = { [Symbol.dispose]: () => void (ShardCopy.prototype.get = get) };
  ShardCopy.prototype.get = () => assert.fail("a row was cached");
  const [{ changedAt, ...small }, large] = await bank.list();
  assert.deepEqual(small, { key: odd, state: { balance: 0 }, bytes: 10, timers: 1 });
  assert.ok(Math.abs(+changedAt - Date.now()) < 1000, `${changedAt}`);
  assert.equal(large.state.notes.length, 900_000);
  assert.equal((await bank.list({ states: false }))[1].state, undefined);
  await assert.rejects(bank.list({ prefx: "a" }), { code: "invalid_argument" });
});

extendedScenario(
  "each lasting key is listed once across failovers and moves",
  once,
  async (sim) => {
    const bank = await Bank.start(sim, "abc");
    const keys = numbered(3000);
    await bank.fill(keys);
    const [, b, c] = bank.hosts;
    const faults = {
      10: () => b.crash(),
      150: () => b.start().then(() => sim.run(20_000)),
      400: () => c.pause(8000),
      1500: () => bank.add("d", "sclerotia").then(() => sim.run(20_000)),
    };
    const seen = [];
    for await (const { key } of bank.node.sessions(account).list()) {
      if (key.endsWith("new")) continue;
      await faults[seen.push(key)]?.();
      if (seen.length % 100 === 0) {
        await bank.session(`${sim.random.pick(keys)}new`).add(
          1,
          patient,
        );
      }
    }
    assert.deepEqual(seen, keys);
  },
);

scenario("a listing sees a transaction that was just answered", once, async (sim) => {
  const bank = await Bank.start(sim, "abc");
  const keys = numbered(8);
  await bank.node.transaction(async (tx) => {
    for (const key of keys) await tx.session(account, key).add(1);
  });
  assert.deepEqual(keysOf(await bank.list()), keys);
});

scenario("older states are listed in the caller's layout", once, async (sim) => {
  const bank = await Bank.start(sim, "a");
  await bank.session("ada").add(2);
  bank.options.definition = defineSession("account", { ...accountParts, stateVersion: 2 });
  await bank.hosts[0].stop().then(() => bank.hosts[0].start());
  assert.deepEqual(await bank.balances(), { ada: 200 });
  const { value: stored } = await bank.node.sessions(account).list().next();
  assert.equal(stored.state.balance, 2);
  await bank.session("ada").add(1);
  await assert.rejects(bank.node.sessions(account).list().next(), /has state version 2/);
});

scenario("a worker lists only with its own permission, not with a wildcard", once, async (sim) => {
  const allow = [{ nodes: ["w"], read: ["*"] }, { nodes: ["v"], read: ["sessions"] }];
  const bank = await Bank.start(sim, "a", { plugins: { policy: { allow } } });
  await bank.session("ada").add(2);
  const [w, v] = [await bank.add("w", "rhizomorph"), await bank.add("v", "rhizomorph")];
  await assert.rejects(w.value.sessions(account).list().next(), { code: "permission_denied" });
  assert.equal((await v.value.sessions(account).list().next()).value.key, "ada");
  const typo = v.value.sessions({ ...account, name: "acount" });
  await assert.rejects(typo.count(), { code: "not_found", message: /"account"/ });
});
