/** Damage to the database file must be noticed, and the intact rows must be saved. */
import assert from "node:assert/strict";
import { join } from "node:path";
import { DatabaseSync } from "node:sqlite";
import { encode } from "@mycnet/protocols/codec";
import type { Row } from "@mycnet/protocols/sessions";
import { Random } from "../../../../../simulator/random.ts";
import { tempFolder } from "../../../../../tests/harness/processes.ts";
import { isDamage, openInMemory, openOnDisk, type ShardDatabase } from "../database/database.ts";
import { DecryptedRows } from "../stored/decrypted_rows.ts";
import { salvage } from "./salvage.ts";
import { scrub } from "./scrub.ts";

const host = { sleep: () => Promise.resolve() } as never;
const { signal } = new AbortController();
const shards = [0, 1, 2];
const rows: Row[] = Array.from({ length: 100 }, (_, at) => ({
  key: `key ${at + 100}${["", "é", "😀"][at % 3]}`,
  value: encode(`${at}`.repeat(at % 25 === 0 ? 2000 : 8)),
  due: at % 2 === 0 ? 0 : 1000.5 + at,
}));

function open(path: string): ShardDatabase {
  const opener = () => {
    const database = new DatabaseSync(path);
    return { database, path, [Symbol.dispose]: () => database.close() };
  };
  return openOnDisk({ open: opener } as never);
}

async function fill(database: ShardDatabase): Promise<void> {
  for (const shard of shards) {
    await new DecryptedRows(database, "t", shard).write(rows, { sequence: 9, receipts: [] }, true);
  }
}

/** Each read is right, or reports damage. Returns the number of right ones. */
function readAll(stored: DecryptedRows): number {
  const reads = [
    ...rows.map((it) => () => assert.deepEqual(stored.get(it.key), it.value)),
    () => assert.deepEqual([...stored.scan({ after: "", before: "~" })], rows),
  ];
  return reads.filter((read) => {
    try {
      read();
      return true;
    } catch (error) {
      if (!isDamage(error)) throw error;
    }
  }).length;
}

Deno.test("no flipped bit changes what is read, and intact shards are salvaged", async () => {
  await using folder = await tempFolder();
  const path = join(folder.path, "sessions.db");
  {
    await using database = open(path);
    await fill(database);
  }
  const intact = Deno.readFileSync(path);
  const random = new Random(1);
  let found = 0;
  let saved = 0;
  for (let round = 0; round < 60; round++) {
    const bytes = intact.slice();
    // The headers of pages hold the structure, and are a small part of the file.
    const page = 4096 * (1 + random.below(bytes.length / 4096 - 1));
    const at = round % 2 ? page + random.below(24) : 100 + random.below(bytes.length - 100);
    bytes[at] ^= 1 << random.below(8);
    Deno.writeFileSync(path, bytes);
    let database: ShardDatabase;
    try {
      database = open(path);
    } catch (error) {
      assert.ok(isDamage(error), `byte ${at}: ${error}`);
      continue;
    }
    await using _database = database;
    await scrub(database, host, signal).catch((error) => assert.ok(isDamage(error), `${error}`));
    const wasFound = database.damage.aborted;
    for (const shard of shards) {
      readAll(new DecryptedRows(database, "t", shard));
    }
    assert.equal(
      database.damage.aborted,
      wasFound,
      `the scrub missed byte ${at}: ${database.damage.reason}`,
    );
    if (!wasFound) continue;
    found++;
    await using rebuilt = openInMemory();
    await salvage(database, rebuilt, signal);
    for (const shard of shards) {
      const stored = new DecryptedRows(rebuilt, "t", shard);
      if ((await stored.open())?.sequence !== 9) continue;
      assert.equal(readAll(stored), rows.length + 1);
      assert.equal(stored.earliest(100).length, 50);
      saved++;
    }
  }
  assert.ok(found > 10 && saved > found, `${found} found, ${saved} shards saved`);
});

Deno.test("a truncated file that has a write-ahead log is salvaged", async () => {
  await using folder = await tempFolder();
  const path = join(folder.path, "sessions.db");
  const copy = join(folder.path, "copy.db");
  await using database = open(path);
  await fill(database);
  database.file.database.exec("PRAGMA journal_mode=WAL");
  await new DecryptedRows(database, "t", 3).write(rows, { sequence: 9, receipts: [] }, true);
  const bytes = Deno.readFileSync(path);
  Deno.writeFileSync(copy, bytes.subarray(0, bytes.length - 5 * 4096));
  Deno.copyFileSync(`${path}-wal`, `${copy}-wal`);

  await using truncated = open(copy);
  await assert.rejects(scrub(truncated, host, signal), isDamage);
  await using rebuilt = openInMemory();
  assert.ok((await salvage(truncated, rebuilt, signal)).length > 0);
  assert.equal(readAll(new DecryptedRows(rebuilt, "t", 0)), rows.length + 1);
});
