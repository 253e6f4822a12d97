// A host's direct reads, a request from another node and a plain map give the same answers.
import assert from "node:assert/strict";
import { z } from "zod";
import { anyOf, defineService, defineTable } from "../../../mod.ts";
import { backups } from "../../../plugin.ts";
import { simulatedNode } from "../../../simulation.ts";
import { scenario } from "../harness.ts";

const post = defineTable("post", {
  partitioned: true,
  state: z.object({
    author: z.string(),
    tags: z.array(z.string()),
    rank: z.int(),
    likes: z.int(),
    body: z.string().optional(),
  }),
  indexes: {
    byAuthor: { on: ["author"], orderBy: "rank" },
    byTag: { on: ["tags"], orderBy: "rank" },
    newest: { on: [], orderBy: "rank" },
  },
});
const authors = Array.from({ length: 400 }, (_, at) => `author-${at}`);
const tags = ["common", "red", "green", "blue"];
const partitions = ["p", "q", "r", "s", "t", "u", "v", "w"];
const keyOf = (at) => `${partitions[at % 8]}/${at}${at % 97 === 0 ? "\u{1f344}" : ""}`;
const keyCount = 1200;
const patient = { timeout: "60s" };

class World {
  readonly hosts = [];
  model = new Map();
  remote;

  constructor(readonly sim) {}

  static async start(sim, node = {}) {
    const world = new World(sim);
    for (const name of ["a", "b", "c", "remote"]) {
      const raft = { bootstrap: name === "a" };
      const plugins = { static: { seeds: ["a:7000", "b:7000"] }, file: {}, raft };
      const machine = await sim.node(name, async (...args) => {
        const started = await simulatedNode({ node, plugins })(...args);
        if (name !== "remote") started.host(post);
        return started;
      });
      if (name === "remote") world.remote = machine;
      else world.hosts.push(machine);
    }
    await sim.run(15_000);
    return world;
  }

  get host() {
    return this.sim.random.pick(this.hosts.filter((it) => it.state === "running")).value;
  }

  async write(key = keyOf(this.sim.random.below(keyCount))) {
    const { random } = this.sim;
    const table = this.host.table(post);
    const before = this.model.get(key);
    if (before !== undefined && random.below(5) === 0) {
      this.model.delete(key);
      return await table.delete(key, patient);
    }
    // A change of `likes` writes no entry.
    const state = before !== undefined && random.below(2) === 0
      ? { ...before, likes: before.likes + 1 }
      : {
        author: authors[random.below(random.pick([3, authors.length]))],
        tags: tags.filter((it) => random.below(10) < (it === "common" ? 9 : 2)),
        rank: random.below(300),
        likes: 0,
      };
    this.model.set(key, state);
    await table.put(key, state, patient);
  }

  /** Returns a query, and the test of the records that it finds. */
  #randomQuery() {
    const { random } = this.sim;
    const several = (all, most) =>
      Array.from({ length: random.below(most) }, () => random.pick(all));
    const [name, field, values] = random.pick([
      ["newest"],
      ["byAuthor", "author", [authors[random.below(5)]]],
      ["byAuthor", "author", several(authors, 300)],
      ["byTag", "tags", [random.pick(tags)]],
      ["byTag", "tags", several(tags, 4)],
    ]);
    const rank = random.pick([undefined, undefined, { gte: random.below(100), lt: 250 }]);
    const partition = random.pick([undefined, undefined, random.pick(partitions)]);
    const conditions = {
      rank,
      ...field && { [field]: values.length === 1 ? values[0] : anyOf(values) },
    };
    const matches = ([key, state]) =>
      key.startsWith(partition ?? "") &&
      (rank === undefined || (state.rank >= rank.gte && state.rank < rank.lt)) &&
      (field === undefined || [state[field]].flat().some((it) => values.includes(it)));
    const on = (node) => {
      const table = node.table(post);
      return (partition ? table.partition(partition) : table).index(name, conditions);
    };
    return { on, matches, label: JSON.stringify([name, partition, rank, values?.length]) };
  }

  async compare() {
    const { random } = this.sim;
    const { on, matches, label } = this.#randomQuery();
    const order = random.pick(["asc", "desc"]);
    const fields = random.pick([undefined, ["likes"]]);
    const all = [...this.model].filter(matches)
      .sort(([a, one], [b, other]) => one.rank - other.rank || (a < b ? -1 : 1))
      .map(([key, state]) => [key, fields ? { likes: state.likes } : state]);
    if (order === "desc") all.reverse();
    const offset = random.pick([0, 0, random.below(all.length + 5), Math.max(0, all.length - 9)]);
    const limit = random.pick([1, 20, 100]);
    const count = random.pick([true, false]);
    const options = { ...patient, order, fields, limit };
    const pairsOf = ({ items }) => items.map((it) => [it.key, it.state]);
    for (const node of [this.host, this.remote.value]) {
      const message = `${node.id}: ${label} ${JSON.stringify({ ...options, offset, count })}`;
      const page = await on(node).page({ ...options, offset, count });
      assert.deepEqual(pairsOf(page), all.slice(offset, offset + limit), message);
      assert.equal(page.total, count ? all.length : undefined, message);
      assert.equal(page.next !== undefined, offset + limit < all.length, message);
      assert.equal(await on(node).count(patient), all.length, message);
      if (page.next === undefined) continue;
      const second = await on(node).page({ ...options, after: page.next });
      assert.deepEqual(pairsOf(second), all.slice(offset + limit, offset + 2 * limit), message);
    }
  }

  /** A backup has not applied a write when that is answered, so the reads must notice it. */
  async readOwnWrite() {
    const key = keyOf(this.sim.random.below(keyCount));
    await this.write(key);
    const state = this.model.get(key);
    const table = this.host.table(post);
    const find = (entries) => entries.find((it) => it.key === key)?.state;
    const rank = state && { gte: state.rank, lte: state.rank };
    const [partition] = key.split("/");
    const read = this.sim.random.pick([
      () => table.get(key, patient),
      async () => find((await table.index("newest", { rank }).page(patient)).items),
      async () => find(await Array.fromAsync(table.partition(partition).list({ prefix: key }))),
    ]);
    assert.deepEqual(await read(), state);
  }

  /** Fills a good part of a key cache, under the least memory limit. */
  async crowdOut() {
    const table = this.host.table(post);
    for (let query = 0; query < 3; query++) {
      const strangers = Array.from({ length: 1000 }, () => `${this.sim.random.float()}`);
      assert.equal(await table.index("byAuthor", { author: anyOf(strangers) }).count(patient), 0);
    }
  }

  async work(rounds) {
    for (let round = 0; round < rounds; round++) {
      for (let writes = 0; writes < 4; writes++) await this.readOwnWrite();
      if (round % 4 === 0) await this.crowdOut();
      await this.write();
      await this.compare();
    }
  }
}

const options = {
  seeds: 2,
  runs: 1,
  maxVirtualMs: 3_600_000,
  transport: { authentication: "fiat" },
};

scenario("all queries match a map, through a failover and a restore", options, async (sim) => {
  const world = await World.start(sim, { memoryLimit: "192Mi" });
  await Promise.all(Array.from({ length: keyCount }, (_, at) => world.write(keyOf(at))));
  await world.work(20);
  const file = await Array.fromAsync(world.host.get(backups).take());
  const backedUp = new Map(world.model);

  const lost = sim.random.pick(world.hosts);
  lost.crash();
  await world.work(15);
  await lost.start();
  await sim.run(15_000);
  await world.work(15);

  await world.host.get(backups).restore(() => file, { overwrite: true });
  world.model = backedUp;
  await world.work(15);
});

scenario("a page waits for no disk that other records' writes keep busy", options, async (sim) => {
  const { hosts: [{ value: a }, { value: b }] } = await World.start(sim);
  const postOf = (author, likes, body?) => ({ author, tags: [], rank: 0, likes, body });
  for (const it of partitions) await a.table(post).put(`${it}/ada`, postOf("ada", 0));
  const reads = [
    () => a.table(post).index("byAuthor", { author: "ada" }).page({ count: true }),
    () => Array.fromAsync(a.table(post).list({ prefix: "p/ada" })),
  ];
  for (const read of reads) await read();
  for (const it of sim.nodes) it.disk.delayMs = 15;
  let isWriting = true;
  const writers = partitions.map(async (partition, at) => {
    // The change of a large record is sent as a difference.
    const body = "x".repeat(at % 2 === 0 ? 10 : 5000);
    for (let likes = 0; isWriting; likes++) {
      await b.table(post).put(`${partition}/eve`, postOf("eve", likes, body));
    }
  });
  for (let round = 0; round < 20; round++) {
    await sim.run(1 + sim.random.below(40));
    const sinceMs = sim.now;
    await reads[round % 2]();
    assert.ok(sim.now - sinceMs < 5, `${sim.now - sinceMs} ms`);
  }
  isWriting = false;
  await Promise.all(writers);
});

scenario("every read of a handler fails once its call is cancelled", options, async (sim) => {
  const { hosts: [{ value: a }, { value: b }] } = await World.start(sim);
  const table = a.table(post);
  const reads = [
    () => table.get("p/1"),
    () => table.getMany(["p/1"]),
    () => table.count(),
    () => Array.fromAsync(table.list()),
    () => table.index("newest", {}).first(),
    () => table.index("newest", {}).count(),
  ];
  const polling = defineService("polling", {
    version: 1,
    methods: { poll: { input: z.int(), output: z.void() } },
  });
  let ended = 0;
  a.serve(polling, {
    async poll(at) {
      using _end = { [Symbol.dispose]: () => ended++ };
      while (true) {
        await reads[at]();
        await new Promise((resolve) => setTimeout(resolve, 100));
      }
    },
  });
  const signal = AbortSignal.timeout(3000);
  await Promise.all(reads.map((_, at) => assert.rejects(b.client(polling).poll(at, { signal }))));
  await sim.run(300);
  assert.equal(ended, reads.length);
});

scenario("records that are added after a numbered page do not shift it", options, async (sim) => {
  const { hosts: [{ value: a }], remote } = await World.start(sim);
  let count = 0;
  const append = () => {
    const rank = count++;
    return a.table(post).put(keyOf(rank), { author: "ada", tags: [], rank, likes: 0 }, patient);
  };
  await Promise.all(Array.from({ length: 620 }, append));
  sim.network.setDefault({ delay: { kind: "constant", ms: 5 } });
  let isWriting = true;
  const writers = Array.from({ length: 4 }, async () => {
    while (isWriting) await append();
  });
  const oldestFirst = remote.value.table(post).index("newest", {});
  for (let round = 0; round < 5; round++) {
    const { items } = await oldestFirst.page({ offset: 600, limit: 3, count: true });
    assert.deepEqual(items.map((it) => it.state.rank), [600, 601, 602]);
  }
  isWriting = false;
  await Promise.all(writers);
});

scenario("a get waits for its own copy only once", options, async (sim) => {
  const { hosts } = await World.start(sim);
  const tables = hosts.map((it) => it.value.table(post));
  const postOf = (likes) => ({ author: "ada", tags: [], rank: 0, likes });
  await tables[0].put("p/1", postOf(0));
  for (const it of tables) await it.get("p/1");
  for (const it of sim.nodes) it.disk.delayMs = 200;
  const writing = tables[0].put("p/1", postOf(1));
  await sim.run(20);
  const sinceMs = sim.now;
  await Promise.all(tables.map((it) => it.get("p/1")));
  assert.ok(sim.now - sinceMs < 45, `${sim.now - sinceMs} ms`);
  await writing;
});

scenario("a query of a handler whose call has timed out says so", options, async (sim) => {
  const { hosts: [{ value: a }] } = await World.start(sim);
  const late = defineService("late", {
    version: 1,
    methods: { count: { input: z.void(), output: z.void() } },
  });
  const outcome = Promise.withResolvers();
  a.serve(late, {
    async count() {
      await new Promise((resolve) => setTimeout(resolve, 2000));
      outcome.resolve(a.table(post).index("newest", {}).count());
    },
  });
  a.client(late).count(undefined, { timeout: 1000 }).catch(() => {});
  await assert.rejects(outcome.promise, { code: "deadline_exceeded", message: /handler serves/ });
});
