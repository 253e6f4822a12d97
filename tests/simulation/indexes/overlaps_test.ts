// Indexes where several events meet: open transactions, migrations, rollbacks, limits and outages.
import assert from "node:assert/strict";
import { z } from "zod";
import { extendedScenario, scenario } from "../harness.ts";
import { byEmail, byOwner, byTag, item, Items, keyOf, keysOf, once } from "./fixture.ts";

const mayRead = { policy: { allow: [{ nodes: ["r"], read: ["sessions"] }] } };
const owned = (rank: number) => ({ owner: "ada", rank });

/** Returns "ok", or the error with its code. */
function outcomeOf(work: Promise<unknown>): Promise<string> {
  return work.then(() => "ok", (error) => `${error.code}: ${error.message}`);
}

/** Reads a live query in the background. */
function follow(pages) {
  const seen = { keys: undefined, error: undefined, stop: () => pages.return() };
  (async () => {
    for await (const page of pages) seen.keys = page.map((it) => it.key);
  })().catch((error) => seen.error = error);
  return seen;
}

/** Scans for the sessions that have a value. */
async function holdersOf(items: Items, field: string, value: string): Promise<string[]> {
  const all = await Array.fromAsync(items.node.sessions(items.definition).list());
  return all.filter((it) => it.state[field] === value).map((it) => it.key);
}

/** Has a transaction set an email, and another shard's session want it before the commit. */
async function raceWithTransaction(items: Items, meanwhile: () => Promise<unknown>) {
  const rival = keysOf(20).find((it) => items.shardOf(it) !== items.shardOf("ada"))!;
  const staged = Promise.withResolvers();
  const resumed = Promise.withResolvers();
  const transaction = outcomeOf(items.node.transaction(async (tx) => {
    await tx.session(items.definition, "ada").set({ email: "x" });
    staged.resolve(null);
    await resumed.promise;
  }, { timeout: "30s" }));
  await staged.promise;
  await meanwhile();
  await outcomeOf(items.set(rival, { email: "x" }));
  resumed.resolve(null);
  await transaction;
}

scenario("a rebuild keeps the unique value of an open transaction", once, async (sim) => {
  const items = await Items.start(sim, "abc", item({ byEmail }));
  await raceWithTransaction(items, async () => {
    await items.admin("POST", "/byEmail/rebuild");
    await items.until("byEmail");
  });
  assert.equal((await holdersOf(items, "email", "x")).length, 1);
});

scenario("a new unique index sees the value of an open transaction", once, async (sim) => {
  const items = await Items.start(sim, "abc", item());
  const addIndex = async () => {
    items.definition = item({ byEmail });
    await items.add("d", "sclerotia");
    await items.until("byEmail");
  };
  await raceWithTransaction(items, addIndex);
  assert.equal((await holdersOf(items, "email", "x")).length, 1);
});

extendedScenario("a unique value that a migration will give is not free", once, async (sim) => {
  const items = await Items.start(sim, "abc", item());
  await items.fill(20, (at) => ({ email: `E${at}` }));
  items.migrate = (state) => ({ ...state, login: state.email?.toLowerCase() });
  const newer = item({ byLogin: { on: ["login"], unique: true } }, { stateVersion: 2 });
  await items.deploy(newer, items.hosts.slice(2));
  const signUps = keysOf(20).map((key, at) =>
    outcomeOf(items.node.session(newer, `new ${key}`).set({ email: `e${at}`, login: `e${at}` }))
  );
  await Promise.all(signUps);
  await items.deploy(newer);
  assert.deepEqual((await items.until("byLogin")).duplicates, []);
});

extendedScenario(
  "an index answers after the rollback of a migration that failed",
  once,
  async (sim) => {
    const older = item({ byOwner });
    const items = await Items.start(sim, "abc", older);
    await items.fill(10, owned);
    items.migrate = () => assert.fail("a faulty deploy");
    await items.deploy(item({ byOwner }, { stateVersion: 2 }), [items.hosts[2]]);
    await items.deploy(older);
    await items.set(keyOf(0), { note: "no session was migrated, so all of them work" });
    assert.deepEqual(await items.keys("byOwner", { owner: "ada" }), keysOf(10));
  },
);

extendedScenario(
  "an index answers after a rollback with the backup from before",
  once,
  async (sim) => {
    const older = item({ byOwner });
    const items = await Items.start(sim, "abc", older);
    await items.fill(10, owned);
    const file = await items.backUp();
    await items.deploy(item({ byOwner }, { stateVersion: 2 }));
    await items.deploy(older);
    await items.restore(file);
    assert.deepEqual(await items.keys("byOwner", { owner: "ada" }), keysOf(10));
  },
);

extendedScenario(
  "a value beyond a limit is refused while sessions are migrated",
  once,
  async (sim) => {
    const items = await Items.start(sim, "abc", item({ byOwner }));
    await items.fill(12, owned);
    const newer = item({ byOwner }, { stateVersion: 2 });
    await items.deploy(newer, items.hosts.slice(2));
    for (const key of keysOf(12)) await outcomeOf(items.set(key, { owner: "x".repeat(2000) }));
    await items.deploy(newer);
    assert.deepEqual(await items.keys("byOwner", { owner: "ada" }), keysOf(12));
  },
);

const plainState = (status) => z.looseObject({ kind: z.literal("bug"), status });
const unionState = (status) =>
  z.discriminatedUnion("kind", [plainState(status), z.looseObject({ kind: z.literal("idea") })]);
const stateWith = (status) => z.looseObject({ info: unionState(status).optional() });
const byInfo = { on: ["info.status"] };
const open = { "info.status": "open" };

scenario("an index finds a default that is added within a union", once, async (sim) => {
  const state = stateWith(z.string().optional());
  const items = await Items.start(sim, "a", item({ byInfo }, { state }));
  await items.fill(10, () => ({ info: { kind: "bug" } }));
  await items.deploy(item({ byInfo }, { state: stateWith(z.string().default("open")) }));
  assert.equal((await items.session(keyOf(0)).get()).info.status, "open");
  assert.equal(await items.index("byInfo", open).count(), 10);
});

extendedScenario("a new index waits for the defaults within a union", once, async (sim) => {
  const items = await Items.start(
    sim,
    "abc",
    item({}, { state: stateWith(z.string().optional()) }),
  );
  await items.fill(40, () => ({ info: { kind: "bug" } }));
  const newer = item({ byInfo }, { version: 2, state: stateWith(z.string().default("open")) });
  await items.deploy(newer);
  assert.equal(await items.index("byInfo", open).count({ timeout: "2m" }), 40);
});

scenario("watchers that wait for an index do not delay those of another", once, async (sim) => {
  const items = await Items.start(sim, "a", item({ byOwner, byTag }), mayRead);
  const reader = (await items.add("r", "rhizomorph")).value.sessions(items.definition);
  await sim.run(3000);
  const others = keysOf(48)
    .map((tags) => follow(reader.index("byTag", { tags }).watch()));
  const seen = follow(reader.index("byOwner", { owner: "ada" }).watch());
  await items.deploy(item({ byOwner }));
  await items.admin("DELETE", "/byTag");
  await sim.run(1000);
  await items.set("new", owned(1));
  await sim.run(20_000);
  assert.deepEqual(seen.keys, ["new"]);
  for (const it of [seen, ...others]) await it.stop();
});

scenario("a watcher waits for its first page as long as its timeout says", once, async (sim) => {
  const items = await Items.start(sim, "a", item(), mayRead);
  const reader = (await items.add("r", "rhizomorph")).value;
  await items.fill(3, owned);
  const query = reader.sessions(item({ byOwner })).index("byOwner", { owner: "ada" });
  const seen = follow(query.watch({ timeout: "5m" }));
  await sim.run(40_000);
  await items.deploy(item({ byOwner }));
  assert.ifError(seen.error);
  assert.deepEqual(seen.keys, keysOf(3));
  await seen.stop();
});

scenario("an index too many does not stop the changes of its type", once, async (sim) => {
  const eight = (name) => item(Object.fromEntries(keysOf(8).map((it) => [it, { on: [name] }])));
  const items = await Items.start(sim, "a", eight("first"));
  await items.deploy(eight("second"));
  await items.deploy(item({ byEmail }));
  await items.set("ada", { note: "no indexed field" });
});

scenario("a session beyond the limits of its indexes can be deleted", once, async (sim) => {
  const items = await Items.start(sim, "a", item());
  await items.set("big", { tags: keysOf(128), title: " ".repeat(1000) });
  const byTitle = { on: ["tags"], orderBy: "title" };
  await items.deploy(item(Object.fromEntries(keysOf(8).map((it) => [it, byTitle]))));
  await items.session("big").remove();
});

/** Crashes a host that has the only copy of some claims. Returns keys on the other hosts. */
async function withoutSomeClaims(sim) {
  const plugins = { "replication-log": { copies: 1, minCopies: 1 } };
  const items = await Items.start(sim, "abc", item({ byEmail }), plugins);
  const down = items.hosts[2];
  const keys = keysOf(40).filter((it) => items.ownerOf(items.shardOf(it)) !== down);
  down.crash();
  await sim.run(10_000);
  return { items, keys };
}

scenario("a call that cannot check its unique value says so", once, async (sim) => {
  const { items, keys } = await withoutSomeClaims(sim);
  const outcomes = await Promise.all(
    keys.map((email) => outcomeOf(items.session(email).set({ email }, { timeout: "3s" }))),
  );
  assert.deepEqual(outcomes.filter((it) => !/^ok|^unavailable.*byEmail/.test(it)), []);
  // The crashed host has the claims of some values, and the others have the rest.
  assert.ok(outcomes.some((it) => it.startsWith("unavailable")), "no call was refused");
  assert.ok(outcomes.includes("ok"), "every call was refused");
});

scenario("a cancelled call stops waiting for its unique value", once, async (sim) => {
  const { items, keys } = await withoutSomeClaims(sim);
  const controller = new AbortController();
  const options = { timeout: "50s", signal: controller.signal };
  const calls = keys.map((email) => outcomeOf(items.session(email).set({ email }, options)));
  await sim.run(500);
  controller.abort();
  await Promise.all(calls);
  await Promise.all(keys.map((it) => items.session(it).set({ note: 1 }, { timeout: "3s" })));
});

scenario("a migration that never ends is reported with its session", once, async (sim) => {
  const items = await Items.start(sim, "a", item({ byOwner }));
  await items.fill(20, owned);
  items.migrate = (state) => state.rank === 7 ? new Promise(() => {}) : state;
  await items.deploy(item({ byOwner }, { stateVersion: 2 }));
  await sim.run(600_000);
  assert.deepEqual((await items.status("byOwner")).problems.map((it) => it.key), [keyOf(7)]);
});

scenario("a migration that fails for all sessions is not run without end", once, async (sim) => {
  const items = await Items.start(sim, "a", item({ byOwner }));
  await items.fill(500, owned);
  let runs = 0;
  items.migrate = () => assert.fail(`run ${++runs}`);
  await items.deploy(item(items.definition.session.indexes, { stateVersion: 2 }));
  await sim.run(20_000);
  assert.ok(runs < 5 * 500, `migrate ran ${runs} times for 500 sessions`);
});

scenario("older code gets no partial answer once sessions are migrated", once, async (sim) => {
  const older = item({ byOwner });
  const items = await Items.start(sim, "a", older);
  await items.fill(10, owned);
  items.migrate = (state) => ({ ...state, owner: "Ada" });
  await items.deploy(item({ byOwner }, { stateVersion: 2 }));
  await items.set(keyOf(0), { note: "it is stored migrated" });
  const counting = items.node.sessions(older).index("byOwner", { owner: "ada" }).count({
    timeout: "1s",
  });
  await assert.rejects(counting, { code: "unavailable", message: /sessions of state version 2/ });
});

extendedScenario(
  "unique values are handed out again after a migration is rolled back",
  once,
  async (sim) => {
    const older = item({ byEmail });
    const items = await Items.start(sim, "abc", older);
    await items.fill(200, (at) => ({ email: `E${at}` }));
    items.migrate = () => assert.fail("a faulty deploy");
    const newer = item({ byEmail }, { stateVersion: 2 });
    await items.deploy(newer, items.hosts.slice(2));
    await items.deploy(older);
    await items.set("new", { email: "NEW" });
    items.migrate = (state) => ({ ...state, email: state.email.toLowerCase() });
    await items.deploy(newer);
    await assert.rejects(items.set("late", { email: "e199" }), { code: "unique_violation" });
  },
);
