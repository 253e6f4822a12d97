// What a page costs, and what it finds if sessions or shards change between its rounds.
import assert from "node:assert/strict";
import { anyOf } from "../../../mod.ts";
import { copyQueries } from "../../../plugins/data/sessions/indexes/server.ts";
import { ShardCopy } from "../../../plugins/data/shards/store/copy/shard_copy.ts";
import { RowCursor } from "../../../plugins/data/shards/store/lsm/block.ts";
import { Random } from "../../../simulator/random.ts";
import { extendedScenario, scenario } from "../harness.ts";
import { byOwner, item, Items, keyOf, keysOf, once, patient } from "./fixture.ts";

const newest = { on: [], orderBy: "rank" };
const keysIn = (page) => page.items.map((it) => it.key);

/** Replaces a method or a getter with a wrapper, until the result is disposed. */
function wrap(target: object, name: string, wrapper): Disposable {
  const original = Object.getOwnPropertyDescriptor(target, name)!;
  const kind = original.get ? "get" : "value";
  Object.defineProperty(target, name, {
    ...original,
    [kind](...args) {
      return wrapper(() => original[kind].apply(this, args), ...args);
    },
  });
  return { [Symbol.dispose]: () => void Object.defineProperty(target, name, original) };
}

function fill(items: Items, count: number, stateOf: (at: number) => object) {
  const rows = keysOf(count).map((key, at) => ({ key, state: stateOf(at) }));
  return items.node.sessions(items.definition).importMany(rows);
}

/** Counts what all hosts send, read and decode during a query. */
async function costOf(items: Items, query: () => Promise<unknown>) {
  const sent = () =>
    items.hosts.map((it) => ({
      messages: it.value.metrics().communication.messages_sent,
      bytes: items.sim.network.machine(it.name).sent.bytes,
    }));
  const cost = { messages: 0, bytes: 0, states: 0, decodedKeys: 0 };
  using _states = wrap(ShardCopy.prototype, "peek", (peek, key) => {
    if (key.startsWith('"')) cost.states++;
    return peek();
  });
  using _keys = wrap(RowCursor.prototype, "key", (read) => {
    cost.decodedKeys++;
    return read();
  });
  const before = sent();
  await query();
  for (const [at, { messages, bytes }] of sent().entries()) {
    cost.messages += messages - before[at].messages;
    cost.bytes += bytes - before[at].bytes;
  }
  return cost;
}

extendedScenario(
  "a page takes few messages and states, and a count decodes nothing",
  once,
  async (sim) => {
    const items = await Items.start(sim, "abc", item({ byOwner, newest }, { shards: 6 }));
    const body = "x".repeat(1000);
    await fill(items, 2000, (rank) => ({ owner: `owner${rank % 600}`, rank, body }));
    await items.deploy(items.definition);
    const all = items.index("newest", {});
    const owners = Array.from({ length: 500 }, (_, at) => `owner${at}`);
    const feed = items.index("byOwner", { owner: anyOf(owners) });
    const list = { order: "desc", limit: 20, count: true };
    await all.count();
    // A host reads its own copies. At most, it renews its leases with the two others.
    const round = 2 * 2;
    const cases = [
      [() => all.count(), { messages: round, bytes: 1000, states: 0, decodedKeys: 0 }],
      [() => all.page(list), { messages: round, bytes: 1000, states: 20, decodedKeys: 100 }],
      [() => feed.page(list), { messages: round, bytes: 1000, states: 20 }],
      [() => all.page({ ...list, offset: 40 }), { messages: round, states: 20 }],
      [
        () => all.page({ ...list, offset: 1980 }),
        { messages: round, bytes: 1000, states: 20, decodedKeys: 400 },
      ],
    ];
    for (const [query, limits] of cases) {
      // Heartbeats may fall into one of the runs.
      const runs = [await costOf(items, query), await costOf(items, query)];
      for (const [name, limit] of Object.entries(limits)) {
        const least = Math.min(...runs.map((it) => it[name]));
        assert.ok(least <= limit, `${query} takes ${least} ${name}`);
      }
    }
  },
);

scenario("a page at an offset reads no state of what it skips", once, async (sim) => {
  // No host has all shards, so each one sends a page.
  const plugins = { "replication-log": { copies: 1 } };
  const items = await Items.start(sim, "abc", item({ newest }, { shards: 6 }), plugins);
  await fill(items, 1300, (rank) => ({ rank }));
  const query = items.index("newest", {});
  for (const offset of [1, 600, 1100, 1295, 1300]) {
    for (const count of [false, true]) {
      let page;
      const { states } = await costOf(items, async () => {
        page = await query.page({ offset, limit: 10, count });
      });
      assert.deepEqual(keysIn(page), keysOf(1300).slice(offset, offset + 10));
      assert.equal(page.total, count ? 1300 : undefined);
      assert.ok(states <= 10 * items.hosts.length, `${states} states at ${offset}`);
    }
  }
});

scenario("a page is whole after a change or a move between its rounds", once, async (sim) => {
  const items = await Items.start(sim, "abc", item({ byOwner }));
  await fill(items, 40, (rank) => ({ owner: `o${rank % 2}`, rank }));
  const query = items.index("byOwner", { owner: anyOf(["o0", "o1"]) });
  const pageAfter = async (change: () => Promise<unknown>) => {
    let changing;
    using _hold = wrap(copyQueries, "positions", async (answer) => {
      const positions = await answer();
      await (changing ??= change());
      return positions;
    });
    return await query.page({ ...patient, offset: 10, limit: 3 });
  };
  const expect = async (change, places: number[]) =>
    assert.deepEqual(keysIn(await pageAfter(change)), places.map(keyOf));
  await expect(() => items.set(keyOf(11), { owner: "other" }), [10, 12, 13]);
  await expect(() => items.session(keyOf(10)).remove(), [12, 13, 14]);
  await expect(() => items.set(keyOf(14), { rank: 11 }), [14, 12, 13]);
  const noted = await pageAfter(() => items.set(keyOf(12), { note: "new" }));
  assert.equal(noted.items[1].state.note, "new");
  const owner = () => items.ownerOf(items.shardOf(keyOf(12)));
  const first = owner();
  await expect(async () => {
    await first.value.drain();
    await items.set(keyOf(12), { owner: "other" });
  }, [14, 13, 15]);
  assert.notEqual(owner(), first);
});

scenario("during writes, a page at an offset matches and has no gaps", once, async (sim) => {
  const random = new Random(sim.seed);
  const items = await Items.start(sim, "abc", item({ byOwner }));
  await fill(items, 900, (rank) => ({ owner: `o${rank % 2}`, rank }));
  const isRestless = (at: number): boolean => at % 10 === 0;
  let isReading = true;
  const writers = Array.from({ length: 6 }, async () => {
    while (isReading) {
      const change = { owner: `o${random.below(3)}`, rank: 560 + random.below(80) };
      await items.set(keyOf(10 * random.below(90)), change);
    }
  });
  const query = items.index("byOwner", { owner: anyOf(["o0", "o1"]) });
  for (let round = 0; round < 30; round++) {
    const page = await query.page({ ...patient, offset: 480 + random.below(100), limit: 40 });
    const ranks = page.items.map((it) => it.state.rank);
    assert.equal(new Set(keysIn(page)).size, 40);
    assert.deepEqual(ranks, ranks.toSorted((a, b) => a - b));
    assert.ok(page.items.every((it) => it.state.owner !== "o2"));
    const between = keysOf(900, (at) => !isRestless(at) && at > ranks[0] && at < ranks.at(-1));
    assert.deepEqual(between.filter((it) => !keysIn(page).includes(it)), []);
  }
  isReading = false;
  await Promise.all(writers);
});
