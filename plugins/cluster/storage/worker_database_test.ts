import assert from "node:assert/strict";
import { join } from "node:path";
import { DatabaseSync } from "node:sqlite";
import { tempFolder } from "../../../tests/harness/processes.ts";
import { WorkerDatabase } from "./worker_database.ts";

const filled = (length, byte) => new Uint8Array(length).fill(byte);
const insert = { sql: "INSERT INTO t VALUES (?, ?)", width: 2 };
const select = "SELECT data FROM t WHERE id BETWEEN ? AND ? ORDER BY id";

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

Deno.test("each visitor sees its own rows, whatever their size, and reads keep theirs", async () => {
  await using folder = await tempFolder();
  await using file = open(folder);
  const blobs = [10, 4000, 400_000, 400_000, 2_000_000, 20].map(filled);
  await file.write([{ ...insert, values: blobs.flatMap((it, at) => [at, it]) }]);
  const [kept] = await file.read(select, [1, 1]);
  const seen = [];
  const copy = (rows) => void seen.push(rows.map((it) => it.data.slice()));
  await Promise.all(blobs.map((_, first) => file.visit(select, [first, blobs.length], copy)));
  assert.deepEqual(seen, blobs.map((_, first) => blobs.slice(first)));
  assert.deepEqual(kept.data, blobs[1]);
});

Deno.test("a failed query or visitor fails only its own visit", async () => {
  await using folder = await tempFolder();
  await using file = open(folder);
  await file.write([{ ...insert, values: [1, filled(100, 1)] }]);
  await assert.rejects(file.visit("SELECT * FROM missing", [], () => {}), { code: "unavailable" });
  await assert.rejects(file.visit(select, [1, 1], () => assert.fail("broken")), /broken/);
  let seen;
  await file.visit(select, [1, 1], ([row]) => seen = row.data.slice());
  assert.deepEqual(seen, filled(100, 1));
});

Deno.test("a first write that cannot be sent to the thread fails no later one", async () => {
  await using folder = await tempFolder();
  await using file = open(folder);
  await assert.rejects(file.write([{ ...insert, values: [1, () => {}] }]));
  await file.write([{ ...insert, values: [1, "text"] }]);
  assert.equal((await file.read(select, [1, 1]))[0].data, "text");
});
