// Live queries: what they yield, what they cost, and what they survive.
import assert from "node:assert/strict";
import { indexLimits } from "../../../core/contracts/session_indexes.ts";
import { indexHandlers } from "../../../plugins/data/sessions/indexes/server.ts";
import { extendedScenario, scenario } from "../harness.ts";
import { byOwner, item, Items, keyOf, keysOf, once } from "./fixture.ts";

const mayRead = { policy: { allow: [{ nodes: ["r"], read: ["sessions"] }] } };

/** Reads a live query in the background. */
function follow(pages) {
  const seen = { pages: [], error: undefined, stop: () => pages.return() };
  (async () => {
    for await (const page of pages) seen.pages.push(page.map((it) => it.key));
  })().catch((error) => seen.error = error);
  return seen;
}

/** Counts the requests for pages that hosts answer. */
function countReads() {
  const { page } = indexHandlers;
  const reads = { count: 0, [Symbol.dispose]: () => void (indexHandlers.page = page) };
  indexHandlers.page = (...request) => {
    reads.count++;
    return page(...request);
  };
  return reads;
}

scenario(
  "a watcher gets each different page, and is not woken by other changes",
  once,
  async (sim) => {
    using reads = countReads();
    const items = await Items.start(sim, "a", item({ byOwner }));
    await items.fill(6, (rank) => ({ owner: "ada", rank }));
    const query = items.index("byOwner", { owner: "ada", rank: { lt: 100 } });
    const seen = follow(query.watch({ order: "desc", limit: 2 }));
    await sim.run(100);
    assert.equal(reads.count, 1);
    await items.set("other", { owner: "bob", rank: 9 });
    await items.set("beyond", { owner: "ada", rank: 100 });
    await items.set(keyOf(0), { note: "after the page" });
    await sim.run(60_000);
    assert.equal(reads.count, 1);
    for (
      const [key, fields] of [["new", { owner: "ada", rank: 7 }], ["new", { note: 1 }], ["new", {
        owner: "bob",
      }]]
    ) {
      await items.set(key, fields);
      await sim.run(100);
    }
    const [before, after] = [[keyOf(5), keyOf(4)], ["new", keyOf(5)]];
    assert.deepEqual(seen.pages, [before, after, after, before]);
    await seen.stop();
  },
);

extendedScenario(
  "a slow reader skips to the latest page, and equal queries share their reads",
  once,
  async (sim) => {
    using reads = countReads();
    const items = await Items.start(sim, "a", item({ byOwner }));
    const watch = () => items.index("byOwner", { owner: "ada" }).watch();
    const slow = watch();
    assert.deepEqual((await slow.next()).value, []);
    await items.fill(5, (rank) => ({ owner: "ada", rank }));
    await sim.run(100);
    assert.equal((await slow.next()).value.length, 5);
    assert.equal(reads.count, 2);
    const many = Array.from({ length: indexLimits.watchers - 1 }, () => follow(watch()));
    await sim.run(100);
    await assert.rejects(watch().next(), { code: "overloaded", message: /32768 live queries/ });
    await items.session(keyOf(0)).remove();
    await sim.run(100);
    assert.ok(many.every((it) => it.pages.at(-1).length === 4));
    assert.ok(reads.count <= 5);
    for (const it of many) await it.stop();
  },
);

extendedScenario(
  "a watcher survives crashes, a partition, a pause and a restore",
  { ...once, seeds: 3 },
  async (sim) => {
    const items = await Items.start(sim, "abc", item({ byOwner }), mayRead);
    const reader = await items.add("r", "rhizomorph");
    await sim.run(3000);
    const seen = follow(
      reader.value.sessions(items.definition).index("byOwner", { owner: "ada" }).watch(),
    );
    let count = 0;
    const addFour = async () => {
      for (const end = count + 4; count < end; count++) {
        await items.set(keyOf(count), {
          owner: "ada",
          rank: count,
        });
      }
    };
    const seesAll = (expected = keysOf(count)) =>
      sim.until(() => `${seen.error ?? seen.pages.at(-1)}` === `${expected}`, 60_000);
    await addFour();
    const file = await items.backUp();
    for (const [at, host] of items.hosts.entries()) {
      host.crash({ connections: at === 0 ? "reset" : "silent" });
      await addFour();
      await seesAll();
      await host.start();
      await sim.run(20_000);
    }
    const cut = sim.partition(["r"], ["a", "b", "c"]);
    await addFour();
    await sim.run(100_000);
    cut[Symbol.dispose]();
    await seesAll();
    sim.pause("r", 45_000);
    await sim.run(40_000);
    await addFour();
    await seesAll();
    await items.restore(file);
    await seesAll(keysOf(4));
    assert.ok(seen.pages.slice(1).every((it) => it.length > 0), "no page is partial");
    await seen.stop();
  },
);

scenario("a watcher ends with its signal, and with its node", once, async (sim) => {
  const items = await Items.start(sim, "a", item({ byOwner }));
  const controller = new AbortController();
  const query = items.index("byOwner", { owner: "ada" });
  const [first, second] = [
    follow(query.watch({ signal: controller.signal })),
    follow(query.watch()),
  ];
  await sim.run(100);
  controller.abort();
  await sim.run(100);
  assert.deepEqual([first.error?.code, second.error], ["aborted", undefined]);
  await items.hosts[0].stop();
  assert.equal(second.error?.code, "closed");
});

scenario("a live list of large states is whole, and its end stays live", once, async (sim) => {
  const items = await Items.start(sim, "a", item({ byOwner }));
  const text = "x".repeat(900_000);
  await items.fill(7, (rank) => ({ owner: "ada", rank, text }));
  const live = items.index("byOwner", { owner: "ada" }).watch();
  const nextKeys = async () => (await live.next()).value.map((it) => it.key);
  assert.deepEqual(await nextKeys(), keysOf(7));
  await items.set(keyOf(6), { owner: "bob" });
  assert.deepEqual(await nextKeys(), keysOf(6));
  for (let rank = 6; rank < 42; rank++) await items.set(keyOf(rank), { owner: "ada", rank, text });
  await assert.rejects(nextKeys(), { code: "too_large" });
});

scenario("a watcher follows its shards to a new host and back", once, async (sim) => {
  const items = await Items.start(sim, "abc", item({ byOwner }));
  await items.fill(30, (rank) => ({ owner: rank % 10, rank }));
  const seen = Array.from({ length: 12 }, (_, owner) => {
    const order = owner % 2 === 0 ? "asc" : "desc";
    return follow(items.index("byOwner", { owner }).watch({ limit: 2, order }));
  });
  await sim.run(1000);
  const joined = await items.add("d", "sclerotia");
  items.hosts.push(joined);
  const movedKey = () =>
    keysOf(60).slice(30).find((it) => items.ownerOf(items.shardOf(it)) === joined);
  await sim.until(() => movedKey() !== undefined);
  await items.set(movedKey(), { owner: 0, rank: 5 });
  await sim.run(1000);
  assert.deepEqual(seen[0].pages.at(-1), [keyOf(0), movedKey()]);
  // A page that is read again is not yielded again.
  assert.deepEqual(seen[2].pages, [[keyOf(2), keyOf(12)]]);
  await items.set(movedKey(), { owner: 11 });
  await sim.run(100);
  assert.deepEqual(seen[11].pages, [[], [movedKey()]]);

  const key = movedKey();
  await joined.stop();
  await items.set(key, { owner: 10 });
  await sim.run(2000);
  assert.deepEqual(seen[10].pages, [[], [key]]);
  for (const it of seen) await it.stop();
});
