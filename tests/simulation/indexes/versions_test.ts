// Each version of the code gets its own answers from an index, and a deploy stores no state.
import assert from "node:assert/strict";
import { z } from "zod";
import { defineService } from "../../../mod.ts";
import { extendedScenario, scenario } from "../harness.ts";
import { assertHeals } from "../liveness.ts";
import { byEmail, byOwner, item, Items, keyOf, keysOf, once, patient } from "./fixture.ts";

const indexes = { byOwner, byEmail };
const older = item(indexes);
const newer = item(indexes, { stateVersion: 2 });
const declared = item({
  byOwner: { ...byOwner, unchangedSince: 1 },
  byEmail: { ...byEmail, unchangedSince: 1 },
}, { stateVersion: 2 });
const lowered = (it) => ({ ...it, owner: it.owner?.toLowerCase(), email: it.email?.toLowerCase() });
const needsNewerCode = { code: "unavailable", details: { reason: "newer_state" } };

/** Starts three hosts with 24 sessions, and deploys a definition on c. */
async function canary(sim, definition, migrate) {
  const items = await Items.start(sim, "abc", older);
  await items.fill(24, (at) => ({ owner: "Ada", rank: at, email: `E${at}` }));
  items.migrate = migrate;
  await items.deploy(definition, [items.hosts[2]]);
  const query = (type, name, where) => items.node.sessions(type).index(name, where);
  const owned = async (type, owner) =>
    (await query(type, "byOwner", { owner }).page()).items.map((it) => it.key);
  const keyOn = (isCanary, from = 0) =>
    keysOf(99).slice(from).find((it) =>
      (items.ownerOf(items.shardOf(it)).name === "c") === isCanary
    );
  return { items, query, owned, keyOn };
}

extendedScenario(
  "a canary converts for its own queries, and can be rolled back",
  once,
  async (sim) => {
    const { items, query, owned, keyOn } = await canary(sim, newer, lowered);
    assert.deepEqual([await owned(older, "Ada"), await owned(older, "ada")], [keysOf(24), []]);
    assert.deepEqual([await owned(newer, "ada"), await owned(newer, "Ada")], [keysOf(24), []]);
    assert.equal(await query(newer, "byOwner", { owner: "Ada" }).count(), 0);
    for (const [type, owner] of [[older, "Ada"], [newer, "ada"]]) {
      const listed = await Array.fromAsync(
        items.node.sessions(type).list(),
        (it) => it.state.owner,
      );
      assert.deepEqual(listed, Array(24).fill(owner));
    }
    for (const key of [keyOn(true, 24), keyOn(false, 24)]) {
      await assert.rejects(items.set(key, { email: "e3" }), { code: "unique_violation" });
    }
    await items.deploy(older, [items.hosts[2]]);
    assert.deepEqual(await owned(older, "Ada"), keysOf(24));
    await sim.run(90_000);
    await items.set("late", { email: "e3" });
    assert.deepEqual([await items.check("byOwner"), await items.check("byEmail")], [[], []]);
    await assertHeals(sim, items.hosts);
  },
);

scenario("newer code sees an older host's change at once, also live", once, async (sim) => {
  const { items, query, owned, keyOn } = await canary(sim, newer, lowered);
  const live = query(newer, "byOwner", { owner: "bob" }).watch();
  assert.deepEqual((await live.next()).value, []);
  await items.set(keyOn(false), { owner: "Eve" });
  assert.deepEqual(await owned(newer, "eve"), [keyOn(false)]);
  await items.set(keyOn(false), { owner: "BOB" });
  assert.equal((await live.next()).value[0].state.owner, "bob");
  await live.return();
});

extendedScenario("an old query fails at once, and only for a newer state", once, async (sim) => {
  const { items, query, owned, keyOn } = await canary(sim, newer, (it) => ({ ...it, extra: 1 }));
  const live = query(older, "byOwner", { owner: "Bob" }).watch();
  await live.next();
  await items.set(keyOn(true), { owner: "Bob" });
  const sinceMs = sim.now;
  await assert.rejects(owned(older, "Bob"), needsNewerCode);
  await assert.rejects(live.next(), needsNewerCode);
  assert.ok(sim.now - sinceMs < 500);
  assert.equal((await owned(older, "Ada")).length, 23);
});

scenario("old code never misses a session whose field was renamed", once, async (sim) => {
  const renamed = item({ byMail: { on: ["mail"], unique: true } }, { stateVersion: 2 });
  const rename = ({ email, ...rest }) => ({ ...rest, mail: email });
  const { items, query, keyOn } = await canary(sim, renamed, rename);
  const emailOf = (key) => `E${Number(key.slice(1))}`;
  const find = (key) => query(older, "byEmail", { email: emailOf(key) }).first();
  await items.set(keyOn(true), { note: 1 });
  await assert.rejects(find(keyOn(true)), needsNewerCode);
  for (const key of keysOf(24)) {
    assert.equal((await query(renamed, "byMail", { mail: emailOf(key) }).first()).key, key);
    if (key !== keyOn(true)) assert.equal((await find(key)).key, key);
  }
});

scenario("nothing waits for the pass if the values are declared unchanged", once, async (sim) => {
  const slow = (it) => it.rank === 0 ? it : new Promise(() => {});
  const { items, query, keyOn } = await canary(sim, declared, slow);
  const sinceMs = sim.now;
  assert.equal(await query(declared, "byOwner", { owner: "Ada" }).count(), 24);
  assert.equal((await query(declared, "byEmail", { email: "E0" }).first()).key, keyOf(0));
  await items.set(keyOn(true, 24), { email: "new" });
  assert.ok(sim.now - sinceMs < 500, `${sim.now - sinceMs} ms`);
});

extendedScenario(
  "a wrong declaration is reported, and the answers are right",
  once,
  async (sim) => {
    const { items, owned } = await canary(sim, declared, lowered);
    assert.match(items.hosts[2].value.health().reasons.join(), /unchangedSince: 1, but migrate/);
    assert.deepEqual(await owned(declared, "ada"), keysOf(24));
    await items.deploy(newer);
    await assertHeals(sim, items.hosts);
  },
);

extendedScenario("a random indexed value from migrate is reported", once, async (sim) => {
  const { items } = await canary(sim, newer, (it) => ({ ...it, email: crypto.randomUUID() }));
  assert.match(items.hosts[2].value.health().reasons.join(), /cannot be migrated/);
  items.migrate = lowered;
  await items.deploy(newer);
  await assertHeals(sim, items.hosts);
});

scenario("a session for which migrate hangs delays no other query", once, async (sim) => {
  const hanging = (it) => it.isBad ? new Promise(() => {}) : it;
  const { items, owned, keyOn } = await canary(sim, newer, hanging);
  await items.set(keyOn(false), { isBad: true });
  await sim.run(40_000);
  await items.set(keyOn(false), { note: 1 });
  const sinceMs = sim.now;
  assert.deepEqual(await owned(newer, "Bob"), []);
  assert.ok(sim.now - sinceMs < 500, `${sim.now - sinceMs} ms`);
});

scenario("a corrected migrate repeats the pass", once, async (sim) => {
  const { items, owned } = await canary(sim, newer, (it) => ({ ...it, owner: "typo" }));
  items.migrate = lowered;
  await items.deploy(newer, [items.hosts[2]]);
  assert.deepEqual([await owned(newer, "ada"), await owned(newer, "typo")], [keysOf(24), []]);
});

extendedScenario(
  "the index matches its sessions through deploys and crashes",
  { ...once, seeds: 2 },
  async (sim) => {
    const { items, owned } = await canary(sim, newer, lowered);
    const third = item(indexes, { stateVersion: 3 });
    const pick = (values) => values[sim.random.below(values.length)];
    const change = () => {
      const key = keyOf(sim.random.below(30));
      if (sim.random.below(8) === 0) return items.session(key).remove(undefined, patient);
      const email = `${pick("Ee")}${Number(key.slice(1))}`;
      return items.set(key, { owner: pick(["Ada", "ada", "Bob"]), rank: 0, email });
    };
    const [a, b, c] = items.hosts;
    for (const [type, host] of [[newer, b], [newer, a], [third, c], [third, b]]) {
      const changes = Promise.all(Array.from({ length: 6 }, change));
      await sim.run(sim.random.below(20));
      b.crash();
      await b.start();
      await changes;
      await items.deploy(type, [host]);
      await change();
      const all = await Array.fromAsync(items.node.sessions(type).list());
      for (const owner of ["Ada", "ada", "Bob", "bob"]) {
        const expected = all.filter((it) => it.state.owner === owner).map((it) => it.key);
        assert.deepEqual((await owned(type, owner)).sort(), expected);
      }
      assert.deepEqual([await items.check("byOwner"), await items.check("byEmail")], [[], []]);
    }
  },
);

scenario("an idempotent call that reads a newer state finds a newer server", once, async (sim) => {
  const { items, keyOn } = await canary(sim, newer, (it) => it);
  await items.set(keyOn(true), { note: 1 });
  const methods = { count: { input: z.void(), output: z.int(), idempotent: true } };
  const lists = defineService("lists", { version: 1, methods });
  for (const { name, value: node } of items.hosts) {
    const query = node.sessions(items.deployed.get(name)).index("byOwner", { owner: "Ada" });
    node.serve(lists, { count: async () => (await query.page()).items.length });
  }
  await sim.run(1000);
  const client = items.node.client(lists);
  for (let call = 0; call < 50; call++) assert.equal(await client.count(), 24);
  await assert.rejects(client.count(undefined, { node: "b" }), needsNewerCode);
});

scenario("an old host gives out no value that newer code sees as taken", once, async (sim) => {
  const { items, keyOn } = await canary(sim, newer, lowered);
  const taken = { code: "unique_violation" };
  await items.set(keyOn(true), { note: 1 });
  const email = `E${Number(keyOn(true).slice(1))}`;
  await assert.rejects(items.set(keyOn(false, 24), { email }), taken);
  await items.set(keyOn(false, 24), { email: "NEW" });
  await assert.rejects(items.set(keyOn(true, 24), { email: "new" }), taken);
});

extendedScenario("a handler's change during the pass stops no old query", once, async (sim) => {
  const { items, owned, keyOn } = await canary(sim, newer, () => new Promise(() => {}));
  items.migrate = (it) => it;
  await items.set(keyOn(true), { owner: "Bob" });
  assert.equal((await owned(older, "Ada")).length, 23);
});

extendedScenario("old code misses no new session with converted values", once, async (sim) => {
  const { items, owned, keyOn } = await canary(sim, newer, lowered);
  await items.set(keyOn(true, 24), { owner: "ada", rank: 0 });
  await items.admin("POST", "/byOwner/rebuild");
  await assert.rejects(owned(older, "Ada"), needsNewerCode);
});

extendedScenario("the entries of a wrong migrate go with its last host", once, async (sim) => {
  const { items, owned } = await canary(sim, newer, lowered);
  const wrong = await items.add("d", "rhizomorph", false);
  const handlers = Object.fromEntries(Object.keys(newer.methods).map((it) => [it, () => {}]));
  const migrate = (it) => ({ ...it, owner: "typo" });
  wrong.value.host(newer, { ...handlers, create: () => ({}), migrate });
  await sim.run(10_000);
  assert.deepEqual(await owned(newer, "typo"), keysOf(24));
  await wrong.stop();
  await sim.run(40_000);
  assert.deepEqual(await owned(newer, "ada"), keysOf(24));
});

scenario("programs and operators find defaults, also computed ones", once, async (sim) => {
  const items = await Items.start(sim, "a", older);
  await items.fill(4, () => ({ note: 1 }));
  const plan = z.string().default("free");
  await items.deploy(item({ byPlan: { on: ["plan"] } }, { state: z.looseObject({ plan }) }));
  assert.equal((await items.admin("GET", '/byPlan/count?where={"plan":"free"}')).count, 4);
  const state = z.looseObject({ token: z.string().default(() => crypto.randomUUID()) });
  await items.deploy(item({ byToken: { on: ["token"] } }, { state }));
  const { token } = await items.session(keyOf(0)).get();
  assert.deepEqual(await items.keys("byToken", { token }), [keyOf(0)]);
});

extendedScenario(
  "a schema is checked on older states, and after the last old host",
  once,
  async (sim) => {
    const typeWith = (shape) => item({}, { state: z.looseObject(shape), stateVersion: 2 });
    const { items, keyOn } = await canary(sim, typeWith({}), (it) => it);
    const [a, b, c] = items.hosts;
    await items.deploy(typeWith({ isBanned: z.boolean() }), [a]);
    assert.match(items.reasons, /isBanned/);
    await items.deploy(typeWith({ rank: z.int() }), [a, b]);
    await items.set(keyOn(true), { rank: "first" });
    await c.stop();
    await sim.until(() => items.reasons.includes('"rank"'), 90_000);
  },
);

extendedScenario(
  "a unique field is renamed in the guide's steps, and no login waits",
  once,
  async (sim) => {
    const byMail = { on: ["mail"], unique: true };
    const items = await Items.start(sim, "abc", item({ byEmail }));
    await items.fill(12, (at) => ({ email: `E${at}` }));
    const deploy = async (definition, index, field) => {
      for (const host of items.hosts) {
        await items.deploy(definition, [host]);
        const found = await items.index(index, { [field]: "E3" }).first({ timeout: 500 });
        assert.equal(found.key, keyOf(3));
        await assert.rejects(items.set("new", { [field]: "E3" }), { code: "unique_violation" });
      }
      items.definition = definition;
    };
    await deploy(item({ byEmail, byMail }), "byEmail", "email");
    await items.until("byMail");
    for await (const { key, state } of items.node.sessions(items.definition).list()) {
      await items.session(key).set({ mail: state.email }, { timeout: 500 });
    }
    await deploy(item({ byMail }), "byMail", "mail");
    await items.admin("DELETE", "/byEmail");
    await assertHeals(sim, items.hosts);
  },
);
