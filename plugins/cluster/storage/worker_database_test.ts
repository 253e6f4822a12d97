import assert from "node:assert/strict";
import { join } from "node:path";
import { DatabaseSync } from "node:sqlite";
import { tempFolder } from "../../../tests/harness/processes.ts";
import { WorkerDatabase } from "./worker_database.ts";

const filled = (length, byte) => new Uint8Array(length).fill(byte);
const insert = { sql: "INSERT INTO t VALUES (?, ?)", width: 2 };
const select = "SELECT data FROM t WHERE id BETWEEN ? AND ? ORDER BY id";
const selectOne = "SELECT data FROM t WHERE id = ?";

async function lookUp(file, keys, query = selectOne) {
  const seen = [];
  await file.lookUp(query, keys, (key, blob) => seen.push([key, blob?.slice()]));
  return seen;
}

function open(folder) {
  const path = join(folder.path, "test.db");
  const database = new DatabaseSync(path);
  database.exec("PRAGMA journal_mode=WAL; CREATE TABLE t (id INTEGER PRIMARY KEY, data)");
  return new WorkerDatabase({ database, path, [Symbol.dispose]: () => database.close() });
}

Deno.test("the writes that share a transaction keep their own values", async () => {
  await using folder = await tempFolder();
  await using file = open(folder);
  const view = filled(100, 4).subarray(10, 20);
  await Promise.all([
    file.write([{ ...insert, values: [1, filled(3, 1), 2, 7] }, { ...insert, values: [] }]),
    file.write([{ ...insert, values: [3, filled(100, 3)], isGiven: true }]),
    file.write([{ ...insert, values: [4, view, 5, "text", 6, null] }]),
  ]);
  const values = (await file.read(select, [1, 6])).map((it) => it.data);
  assert.deepEqual(values, [filled(3, 1), 7, filled(100, 3), filled(10, 4), "text", null]);
});

Deno.test("each lookup sees its own blobs, whatever their size and number", async () => {
  await using folder = await tempFolder();
  await using file = open(folder);
  const blobs = [10, 4000, 400_000, 400_000, 2_000_000, 20].map(filled);
  await file.write([{ ...insert, values: [...blobs.flatMap((it, at) => [at, it]), 6, "text"] }]);
  const lists = [[0, 1, 2, 3, 4, 5, 6, 7], [4], [6, 5], [], Array(150).fill(1)];
  const reads = lists.map((keys) => [lookUp(file, keys), file.read(select, [1, 1])]);
  for (const [at, [seen, rows]] of reads.entries()) {
    assert.deepEqual(await seen, lists[at].map((key) => [key, blobs[key]]));
    assert.deepEqual((await rows)[0].data, blobs[1]);
  }
});

Deno.test("a lookup sees the latest write, and keeps no transaction or connection open", async () => {
  await using folder = await tempFolder();
  await using file = open(folder);
  for (let key = 0; key < 200; key++) {
    await file.write([{ ...insert, values: [key, filled(100, key)] }]);
    assert.deepEqual(await lookUp(file, [key]), [[key, filled(100, key)]]);
  }
  assert.equal(file.database.prepare("PRAGMA wal_checkpoint(TRUNCATE)").get().busy, 0);
  await file.read(select, [1, 1]);
  await file[Symbol.asyncDispose]();
  // SQLite removes the write-ahead log when the last connection closes.
  assert.deepEqual(Array.from(Deno.readDirSync(folder.path), (it) => it.name), ["test.db"]);
});

Deno.test("a lookup does not wait for a long read", async () => {
  await using folder = await tempFolder();
  await using file = open(folder);
  await file.write([{ ...insert, values: [1, filled(100, 1)] }]);
  assert.deepEqual(await lookUp(file, [1]), [[1, filled(100, 1)]]);
  const lockedPath = join(folder.path, "locked.db");
  using locked = new DatabaseSync(lockedPath);
  locked.exec("CREATE TABLE u (id); BEGIN EXCLUSIVE");
  const read = file.read("ATTACH ? AS locked", [lockedPath]);
  assert.deepEqual(await lookUp(file, [1]), [[1, filled(100, 1)]]);
  locked.exec("COMMIT");
  await read;
});

Deno.test("a failed query or visitor fails only its own lookup", async () => {
  await using folder = await tempFolder();
  await using file = open(folder);
  await file.write([{ ...insert, values: [1, filled(100, 1)] }]);
  await assert.rejects(lookUp(file, [1], "SELECT * FROM missing"), { code: "unavailable" });
  await assert.rejects(file.lookUp(selectOne, [1], () => assert.fail("broken")), /broken/);
  assert.deepEqual(await lookUp(file, [1]), [[1, filled(100, 1)]]);
  file.database.exec("ALTER TABLE t RENAME TO u");
  await assert.rejects(lookUp(file, [1]), /no such table/);
  file.database.exec("ALTER TABLE u RENAME TO t");
  assert.deepEqual(await lookUp(file, [1]), [[1, filled(100, 1)]]);
});

Deno.test("a first write that cannot be sent to the thread fails no later one", async () => {
  await using folder = await tempFolder();
  await using file = open(folder);
  await assert.rejects(file.write([{ ...insert, values: [1, () => {}] }]));
  await file.write([{ ...insert, values: [1, "text"] }]);
  assert.equal((await file.read(select, [1, 1]))[0].data, "text");
});

Deno.test("the write-ahead log stays bounded while reads never pause", async () => {
  await using folder = await tempFolder();
  await using file = open(folder);
  const slow = `WITH RECURSIVE n(i) AS (SELECT 1 UNION ALL SELECT i + 1 FROM n WHERE i < 1000000)
    SELECT count(*), (SELECT count(*) FROM t) FROM n`;
  await file.read(select, [1, 1]);
  let isOver = false;
  const reading = (async () => {
    while (!isOver) await file.read(slow, []);
  })();
  let peakBytes = 0;
  for (let round = 0; round < 40; round++) {
    await file.write([{ ...insert, values: [round, filled(2e6, round)] }]);
    peakBytes = Math.max(peakBytes, Deno.statSync(`${file.path}-wal`).size);
  }
  isOver = true;
  await reading;
  assert.ok(peakBytes <= 32 * 2 ** 20, `${peakBytes}`);
});

Deno.test("another program that reads the file does not hold up writes", async () => {
  await using folder = await tempFolder();
  await using file = open(folder);
  using other = new DatabaseSync(file.path);
  other.exec("BEGIN; SELECT count(*) FROM t");
  await file.write([{ ...insert, values: [1, filled(30e6, 1)] }]);
  const sinceMs = performance.now();
  await file.write([{ ...insert, values: [2, filled(4e6, 2)] }]);
  assert.ok(performance.now() - sinceMs < 5000, "it has waited for SQLite's busy timeout");
});
