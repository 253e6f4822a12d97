/** Compares the whole store with a `Map` through restarts, and bounds the size of its file. */
import assert from "node:assert/strict";
import { DatabaseSync } from "node:sqlite";
import { Random } from "../../../../simulator/random.ts";
import { sessionsIn } from "../../../../tests/harness/session_rows.ts";
import { compact } from "./files/compaction.ts";
import type { ShardDatabase } from "./database/database.ts";
import { DecryptedRows } from "./stored/decrypted_rows.ts";
import { StoredRows } from "./stored/stored_rows.ts";
import { RowBudget } from "./memory/row_budget.ts";
import { ShardCopy } from "./copy/shard_copy.ts";

const host = { now: () => 0, sleep: () => Promise.resolve() } as never;
const keys = Array.from({ length: 600 }, (_, at) => `${at % 7 === 0 ? "e" : ""}"${at}"`);

/** A store, and the map that it must match. */
class World implements Disposable {
  readonly file = new DatabaseSync(":memory:");
  readonly model = new Map<string, Uint8Array>();
  readonly #log = [];
  database: ShardDatabase;
  copy: ShardCopy;

  constructor() {
    this.file.exec("PRAGMA auto_vacuum=INCREMENTAL");
  }

  /** Loses all memory, and replays the entries after the checkpoint. */
  async restart(): Promise<void> {
    await this.copy?.flushed;
    if (this.database) await StoredRows.of(this.database, "t", 0).merge();
    this.database = sessionsIn(this.file);
    const stored = new DecryptedRows(this.database, "t", 0);
    this.copy = new ShardCopy(stored, await stored.open(), host, new RowBudget(1e6, 1e6));
    for (const change of this.#log.slice(this.copy.applied)) {
      this.copy.apply(change, this.copy.applied + 1);
    }
  }

  /** Without a size, it deletes the row. */
  put(key: string, bytes?: number): void {
    const value = bytes === undefined ? undefined : new Uint8Array(bytes).fill(this.#log.length);
    this.#log.push({ time: 0, rows: [{ key, value, due: 0 }] });
    this.copy.apply(this.#log.at(-1), this.#log.length);
    if (value === undefined) this.model.delete(key);
    else this.model.set(key, value);
  }

  assertMatches(): void {
    const scanned = [...this.copy.scan({ after: "", before: "~" })];
    assert.deepEqual(scanned.map((it) => it.key), [...this.model.keys()].sort());
    for (const { key, value } of scanned) assert.deepEqual(value, this.model.get(key));
    for (const key of keys) assert.deepEqual(this.copy.get(key), this.model.get(key));
  }

  async assertSmallAtRest(): Promise<void> {
    await this.copy.checkpoint(0);
    assert.equal(await compact(this.database, host, true), false);
    while (this.database.releasePages());
    const fileBytes = 4096 * this.file.prepare("PRAGMA page_count").get().page_count;
    const liveBytes = this.model.values().reduce((sum, it) => sum + it.length + 32, 0);
    assert.ok(fileBytes < 3 * liveBytes + 300_000, `${fileBytes} bytes hold ${liveBytes}`);
  }

  [Symbol.dispose](): void {
    this.file.close();
  }
}

Deno.test("a store matches a map through restarts, and its file stays near the data's size", async () => {
  const random = new Random(1);
  using world = new World();
  await world.restart();
  for (let round = 0; round < 30; round++) {
    for (let left = random.pick([5, 50, 500]); left > 0; left--) {
      const sizes = random.chance(0.1) ? [3000, 20_000, 200_000] : [undefined, 1, 60, 300];
      world.put(random.pick(keys), random.pick(sizes));
    }
    if (random.chance(0.3)) {
      await world.copy.checkpoint(0);
      for (const [key, value] of world.model) {
        if (value.length > 1000) world.put(key, random.pick([undefined, 10]));
      }
    }
    if (random.chance(0.3)) await world.restart();
    if (random.chance(0.5)) await world.assertSmallAtRest();
    world.assertMatches();
  }
  await world.assertSmallAtRest();
});

for (const [verb, bytes] of [["deleting", undefined], ["shrinking", 10]]) {
  for (const restarts of [false, true]) {
    Deno.test(`${verb} a few large rows frees their space (restart: ${restarts})`, async () => {
      using world = new World();
      await world.restart();
      const large = keys.filter((_, at) => at % 20 === 0);
      for (const key of keys) world.put(key, large.includes(key) ? 100_000 : 100);
      await world.assertSmallAtRest();
      for (const key of large) world.put(key, bytes);
      await world.copy.checkpoint(0);
      if (restarts) await world.restart();
      await world.assertSmallAtRest();
      world.assertMatches();
    });
  }
}

Deno.test("a busy pass reads few partitions in vain, and none with rows of one size", async () => {
  using world = new World();
  await world.restart();
  const write = (some: string[]) => {
    for (const key of some) world.put(key, 12_000);
    return world.copy.checkpoint(0);
  };
  const countReads = async (isIdle: boolean) => {
    let reads = 0;
    const sleep = () => Promise.resolve(void reads++);
    const hasMore = await compact(world.database, { sleep }, isIdle);
    return { reads, hasMore };
  };
  const updated = keys.filter((_, at) => at % 10 === 0);
  await write(keys);
  await write(updated);
  assert.deepEqual(await countReads(true), { reads: 0, hasMore: false });
  await world.restart();
  assert.deepEqual(await countReads(false), { reads: 2, hasMore: true });
  await countReads(true);
  await write(updated);
  assert.deepEqual(await countReads(true), { reads: 0, hasMore: false });
});
