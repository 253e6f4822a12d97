/** Compares the LSM tree with a `Map`, and bounds the work of its reads and merges. */
import assert from "node:assert/strict";
import { DatabaseSync } from "node:sqlite";
import { Random } from "../../../../../simulator/random.ts";
import { rotRows, sessionsIn } from "../../../../../tests/harness/session_rows.ts";
import { salvage } from "../repair/salvage.ts";
import { scrub } from "../repair/scrub.ts";
import { groupLength, inKeyOrder, sortable } from "../../rows/row_order.ts";
import { isDamage, openInMemory } from "../database/database.ts";
import { StoredRows } from "./stored_rows.ts";

const host = { sleep: () => Promise.resolve() } as never;
const { signal } = new AbortController();
const checkpoint = { key: "", due: 9, sealed: 0, value: Uint8Array.of(0x90) };
const all = { after: "", before: "~" };
const groups = ["a", "b"].map((it) => "x".padEnd(groupLength, it));

/** A shard, the map that it must match, and counts of what its database does. */
class World implements Disposable {
  readonly file = new DatabaseSync(":memory:");
  readonly model = new Map();
  readonly counts = { writtenBytes: 0, blockingReads: 0, transactions: 0 };
  /** Decides whether a transaction fails. */
  isFull = () => false;
  database;
  rows: StoredRows;

  constructor() {
    this.restart();
  }

  restart(): void {
    const database = this.database = sessionsIn(this.file);
    const { write } = database.file;
    database.file.write = (batches) => {
      if (this.isFull()) {
        return Promise.reject(new Error("database or disk is full"));
      }
      for (const it of batches.flatMap((it) => it.values)) {
        this.counts.writtenBytes += it?.byteLength ?? 0;
      }
      this.counts.transactions++;
      return write(batches);
    };
    database.file.read = (sql, values) => Promise.resolve(this.file.prepare(sql).all(...values));
    const { all } = database;
    database.all = (...query) => (this.counts.blockingReads++, all.apply(database, query));
    this.rows = StoredRows.of(database, "t", 0);
  }

  async write(writes, replace = false): Promise<void> {
    const distinct = [...new Map(writes.map((it) => [it.key, it])).values()];
    await this.rows.write(distinct, this.rows.checkpoint.put(checkpoint, ""), replace);
    if (replace) this.model.clear();
    for (const it of distinct) {
      if (it.value === undefined) this.model.delete(it.key);
      else this.model.set(it.key, it);
    }
  }

  async assertMatches(random: Random): Promise<void> {
    const { rows, model } = this;
    const expected = inKeyOrder([...model.values()]);
    for (let probe = 0; probe < 10; probe++) {
      const key = randomKey(random);
      assert.deepEqual(plain(rows.row(key)), model.get(key));
      const { version } = rows.tree;
      const found = await fetched(version, key);
      // A merge may have deleted the blocks meanwhile.
      if (found === "unknown") {
        assert.notEqual(await rows.idle.then(() => rows.tree.version), version);
      } else assert.deepEqual(found, model.get(key));
    }
    const [low, high] = [randomKey(random), randomKey(random)].sort();
    const range = { after: low, before: high };
    const [after, before] = [low, high].map(sortable);
    const between = expected.filter(({ key }) => sortable(key) > after && sortable(key) < before);
    assert.deepEqual([...rows.scan(range).take(20).map(plain)], between.slice(0, 20));
    assert.deepEqual(
      [...rows.scanBackward(range).take(40).map(plain)],
      between.toReversed().slice(0, 40),
    );
    const group = random.pick(groups);
    const inGroup = expected.filter((it) => it.key.startsWith(group));
    assert.deepEqual([...rows.scan({ after: group, before: `${group}~` }).map(plain)], inGroup);
    const parts = await Array.fromAsync(rows.totals("count", range));
    assert.equal(parts.reduce((a, b) => a + b, 0), between.length);
    const dues = expected.filter((it) => it.due > 0).sort((a, b) => a.due - b.due).slice(0, 10);
    assert.deepEqual(rows.earliest(10).map((it) => it.key), dues.map((it) => it.key));
  }

  [Symbol.dispose](): void {
    this.file.close();
  }
}

async function fetched(tree, key) {
  let found;
  await tree.fetch(key, (it) => void (found = structuredClone(it)));
  return found;
}

function plain(row) {
  return row && { key: row.key, due: row.due, sealed: row.sealed, value: row.value };
}

function randomKey(random: Random): string {
  return random.pick(['"', '"é', '"\uffff', '"😀', "e", "i", ...groups]) + random.below(150);
}

function randomWrites(random: Random) {
  const deleted = random.pick([0, 0.1, 0.9]);
  return Array.from({ length: random.pick([1, 10, 150]) }, () => {
    const key = randomKey(random);
    if (random.chance(deleted)) return deletion(key);
    const value = new Uint8Array(random.pick([1, 60, 300, 9000, 40_000])).fill(random.below(256));
    return {
      key,
      due: random.chance(0.3) ? 1 + random.float() : 0,
      sealed: random.below(2),
      value,
    };
  });
}

const row = (key, bytes = 200) => ({ key, due: 0, sealed: 0, value: new Uint8Array(bytes) });
const deletion = (key) => ({ key, due: 0, sealed: 0, value: undefined });
const numbered = (count) => Array.from({ length: count }, (_, at) => `"${100_000 + at}"`);

Deno.test("rows match a map through merges, full disks and restarts", async () => {
  let mostPartitions = 0;
  for (let seed = 1; seed <= 4; seed++) {
    const random = new Random(seed);
    using world = new World();
    const unlessFull = (error) => assert.match(error.message, /disk is full/);
    for (let step = 0; step < 120; step++) {
      world.isFull = () => random.chance(0.05);
      await world.write(randomWrites(random), step === 100).catch(unlessFull);
      if (random.chance(0.05)) {
        await world.rows.merge().catch(unlessFull);
        world.restart();
      }
      await world.assertMatches(random);
      mostPartitions = Math.max(mostPartitions, world.rows.tree.version.partitions.length);
    }
    world.isFull = () => false;
    await world.rows.merge();
    world.restart();
    assert.deepEqual([...world.rows.scan(all)], inKeyOrder([...world.model.values()]));
    await scrub(world.database, host, signal);
    await world.rows.erase();
    for (const table of ["checksums", "shards", "trees", "sstables", "blocks"]) {
      assert.deepEqual(world.file.prepare(`SELECT 1 FROM ${table}`).all(), [], table);
    }
  }
  assert.ok(mostPartitions > 3);
});

Deno.test("a scan goes on through merges", async () => {
  using world = new World();
  const keys = numbered(3000);
  await world.write(keys.map((it) => row(it)));
  const seen = [];
  for (const { key } of world.rows.scan(all)) {
    if (seen.push(key) % 200 !== 0) continue;
    await world.write(keys.map((it) => row(it)));
    await world.rows.merge();
  }
  assert.deepEqual(seen, keys);
});

Deno.test("sorted rows are written once, and random updates a few times", async () => {
  using world = new World();
  const keys = numbered(30_000);
  const random = new Random(1);
  const bytesPerRow = async (flushes: string[][]) => {
    world.counts.writtenBytes = 0;
    for (const flush of flushes) {
      await world.write([...flush.map((it) => row(it)), row("m", 1)], world.model.size === 0);
      await world.rows.merge();
    }
    return world.counts.writtenBytes / flushes.flat().length;
  };
  const flushes = Array.from({ length: 30 }, (_, at) => keys.slice(at * 1000, (at + 1) * 1000));
  assert.ok(await bytesPerRow(flushes) < 240);
  const updates = [...flushes, ...flushes].map((it) => it.map(() => random.pick(keys)));
  assert.ok(await bytesPerRow(updates) < 800);
  const { bytes } = world.file.prepare("SELECT sum(length(data)) AS bytes FROM blocks").get();
  assert.ok(bytes < 2.1 * 225 * keys.length);
});

Deno.test("random updates merge a few partitions at a time, and write few rows twice", async () => {
  using world = new World();
  const keys = numbered(20_000);
  const random = new Random(1);
  world.rows.expectReadsByKey();
  await world.write(keys.map((it) => row(it, 1500)), true);
  const ratios = [];
  for (let flush = 0; flush < 32; flush++) {
    world.counts.writtenBytes = 0;
    await world.write(Array.from({ length: 1000 }, () => row(random.pick(keys), 1500)));
    await world.rows.merge();
    ratios.push(world.counts.writtenBytes / (1000 * 1500));
  }
  assert.ok(Math.max(...ratios) < 8, `${ratios}`);
  assert.ok(ratios.reduce((a, b) => a + b) / ratios.length < 2.3, `${ratios}`);
});

for (const [prefix, isReadByKey] of [['"', false], ["x", true]]) {
  Deno.test(`rows that are scanned keep to few SSTables (${prefix})`, async () => {
    using world = new World();
    const keys = numbered(2000).map((it) => prefix + it);
    const random = new Random(1);
    if (isReadByKey) world.rows.expectReadsByKey();
    await world.write(keys.map((it) => row(it)), true);
    for (let flush = 0; flush < 40; flush++) {
      await world.write(Array.from({ length: 100 }, () => row(random.pick(keys))));
      await world.rows.merge();
      assert.ok(world.rows.tree.version.sstables.length < 15);
    }
  });
}

for (const rewrites of [0, 1]) {
  Deno.test(`rows that have all shrunk after ${rewrites} updates free their space`, async () => {
    using world = new World();
    const keys = numbered(2000);
    for (const bytes of [...Array(1 + rewrites).fill(10_000), 2000]) {
      await world.write(keys.map((it) => row(it, bytes)), world.model.size === 0);
      await world.rows.merge();
    }
    const { bytes } = world.file.prepare("SELECT sum(length(data)) AS bytes FROM blocks").get();
    assert.ok(bytes < 2100 * keys.length);
  });
}

Deno.test("the first read after a restart fetches a partition's indexes together", async () => {
  using world = new World();
  const keys = numbered(1000);
  await world.write(keys.map((it) => row(it)), true);
  for (const key of keys.slice(0, 8)) await world.write([row(key)]);
  world.restart();
  let rounds = 0;
  const { lookUp } = world.database;
  world.database.lookUp = (...query) => {
    rounds++;
    return lookUp.apply(world.database, query);
  };
  assert.equal((await fetched(world.rows.tree.version, keys[500])).key, keys[500]);
  assert.ok(rounds <= 3, `${rounds} rounds`);
});

Deno.test("the small merges of many partitions share a transaction", async () => {
  using world = new World();
  const keys = numbered(400);
  await world.write(keys.map((it) => row(it, 100_000)), true);
  assert.ok(world.rows.tree.version.partitions.length > 15);
  world.counts.transactions = 0;
  for (let flush = 0; flush < 10; flush++) {
    await world.write(keys.filter((_, at) => at % 20 === 0).map((it) => row(it)));
    await world.rows.merge();
  }
  assert.equal(world.counts.transactions, 10 + 1);
  assert.ok(world.rows.tree.version.partitions.every((it) => it.sstables.length <= 2));
});

Deno.test("cold rows are read in the background, and absent ones not at all", async () => {
  using world = new World();
  await world.write(numbered(1000).map((it) => row(it)), true);
  world.restart();
  const tree = world.rows.tree.version;
  world.counts.blockingReads = 0;
  for (const key of numbered(1000)) {
    assert.equal((await fetched(tree, key)).key, key);
  }
  const reads = numbered(1000).flatMap((it) => tree.fetch(`${it}x`, () => {}) ?? []);
  assert.ok((await Promise.all(reads)).length < 20);
  await tree.prefetch({ after: '"100300"', before: "~" }, 200);
  assert.equal([...world.rows.scan({ after: '"100300"', before: "~" }).take(200)].length, 200);
  assert.equal(world.counts.blockingReads, 0);
});

Deno.test("a drained queue leaves few tombstones, and no blocks", async () => {
  using world = new World();
  const keys = numbered(20_000);
  await world.write(keys.map((it) => row(it, 1)), true);
  for (let at = 0; at < keys.length; at += 500) {
    await world.write(keys.slice(at, at + 500).map(deletion));
    await world.rows.merge();
    const { sstables } = world.rows.tree.version;
    assert.ok(sstables.reduce((sum, it) => sum + it.summary.deletions, 0) < 2048);
  }
  assert.deepEqual(world.file.prepare("SELECT 1 FROM blocks").all(), []);
});

Deno.test("a shard that is cleared and loaded after a restart has the new rows", async () => {
  using world = new World();
  await world.write([row('"a"', 1)], true);
  world.restart();
  world.rows.row('"a"');
  await world.write([], true);
  await world.write([row('"a"', 2)]);
  assert.equal(world.rows.row('"a"').value.length, 2);
  assert.ok(world.rows.tree.version.sstables[0].firstId > 2);
});

Deno.test("replaced due rows are skipped in bounded steps, with few reads", async () => {
  using world = new World();
  const random = new Random(1);
  const keys = numbered(20_000).map((key) => [random.float(), key]).sort().map((it) => it[1]);
  let due = 0;
  const timers = (keys) => keys.map((it) => ({ ...row(it), due: ++due }));
  await world.write(timers(keys), true);
  await world.write(timers(keys.slice(0, 16_000)));
  world.counts.blockingReads = 0;
  let pauses = 0;
  for (let [it] = world.rows.earliest(1); it.key === undefined; [it] = world.rows.earliest(1)) {
    assert.ok(it.due <= 16_001);
    pauses++;
  }
  assert.deepEqual(world.rows.earliest(1), [{ key: keys[16_000], due: 16_001 }]);
  assert.ok(pauses > 20 && world.counts.blockingReads < 2000, `${world.counts.blockingReads}`);
});

Deno.test("a count reads only what has changed since the last one", async () => {
  using world = new World();
  const keys = numbered(6000);
  await world.write(keys.map((it) => row(it)), true);
  const { file } = world.database;
  const { read } = file;
  let readBytes = 0;
  file.read = async (...query) => {
    const found = await read(...query);
    readBytes += found[0].data.length;
    return found;
  };
  const random = new Random(1);
  for (let round = 0; round < 8; round++) {
    const parts = await Array.fromAsync(world.rows.totals("count", all));
    assert.equal(parts.reduce((a, b) => a + b, 0), world.model.size);
    const [changed, deleted, beside] = [random.pick(keys), random.pick(keys), random.pick(keys)];
    await world.write([row(changed), deletion(deleted), row(`${beside}x`), deletion(`${beside}y`)]);
  }
  assert.ok(readBytes < world.counts.writtenBytes / 20, `${readBytes} bytes were read`);
});

Deno.test("many counts do not make a flush fail", async () => {
  using world = new World();
  await world.write([row('"a"')], true);
  const count = () => Array.fromAsync(world.rows.totals("count", all));
  const counts = Promise.allSettled(Array.from({ length: 300 }, count));
  await world.write([row('"b"')]);
  await counts;
  assert.ok(world.rows.row('"b"'));
});

const newest = "(SELECT max(id) FROM blocks WHERE type = 't')";
/** Each damage, and whether it loses the two newest writes. */
const damages = {
  "a damaged row": [(file) => rotRows(file, (it) => /10000[12]/.test(it.key)), true],
  "a damaged key": [(file) => rotRows(file, (it) => /10000[12]/.test(it.key), "key"), true],
  "a vanished block": [(file) => file.exec(`DELETE FROM blocks WHERE id = ${newest}`), true],
  "a vanished SSTable": [(file) => file.exec(`DELETE FROM blocks WHERE id >= ${newest}`), true],
  "a vanished index": [(file) => file.exec("DELETE FROM blocks WHERE type IS NULL"), false],
  "a vanished summary": [(file) => file.exec(`DELETE FROM sstables WHERE id > ${newest}`), false],
  "a vanished digest": [(file) => file.exec("DELETE FROM trees"), false],
};

for (const [name, [damage, isLoss]] of Object.entries(damages)) {
  Deno.test(`${name} is noticed, and its salvage brings back no older row`, async () => {
    using world = new World();
    await world.write(numbered(100).map((it) => row(it)), true);
    await world.write([row('"100001"', 7), deletion('"100002"')]);
    damage(world.file);
    world.restart();
    await assert.rejects(scrub(world.database, host, signal), isDamage);
    await using rebuilt = openInMemory();
    assert.deepEqual(await salvage(world.database, rebuilt, signal), ["t/0"]);
    const salvaged = StoredRows.of(rebuilt, "t", 0);
    if (isLoss) world.model.delete('"100001"');
    assert.deepEqual([...salvaged.scan({ after: "", before: "l" })], [...world.model.values()]);
    const notes = [...salvaged.scan({ after: "l", before: "m" })].map((it) => it.key);
    if (isLoss) assert.ok(notes.includes('loss:"100001"'), `${notes}`);
  });
}

Deno.test("a page does not wait for a write, and survives the merge of its partition", async () => {
  using world = new World();
  const { file } = world.database;
  const keys = numbered(100);
  await world.write(keys.map((it) => row(it)), true);
  const { write, read } = file;
  const disk = Promise.withResolvers();
  file.write = (batches) => disk.promise.then(() => write(batches));
  const writing = world.write([row(keys[0], 1)]);
  assert.equal((await world.rows.page("")).rows.length, 100);
  disk.resolve();
  await writing;

  const hasStarted = Promise.withResolvers();
  const hasMerged = Promise.withResolvers();
  file.read = (...query) => {
    file.read = read;
    hasStarted.resolve();
    return hasMerged.promise.then(() => read(...query));
  };
  const page = world.rows.page("");
  await hasStarted.promise;
  await world.rows.purge();
  hasMerged.resolve();
  assert.deepEqual((await page).rows.map(plain), [...world.model.values()]);
  assert.ok(!world.database.damage.aborted);
});

Deno.test("counting all shards at once holds few partitions, and leaves no garbage", async () => {
  using world = new World();
  const shards = Array.from({ length: 8 }, (_, at) => StoredRows.of(world.database, "t", at));
  for (const shard of shards) await shard.write(numbered(100).map((it) => row(it)), [], true);
  const { file } = world.database;
  const { read } = file;
  const buffers = [];
  let most = 0;
  file.read = async (...query) => {
    const found = await read(...query);
    buffers.push(found[0].data.buffer);
    most = Math.max(most, buffers.filter((it) => !it.detached).length);
    return found;
  };
  const counts = await Promise.all(shards.map((it) => Array.fromAsync(it.totals("size", all))));
  assert.equal(counts.flat().filter((it) => it > 0).length, 8);
  assert.ok(most <= 2, `${most} partitions were in memory`);
  assert.ok(buffers.every((it) => it.detached));
});
