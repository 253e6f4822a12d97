import assert from "node:assert/strict";
import { LockTable, transactionId } from "./mod.ts";

const oldest = transactionId(1, "0123456789abcdef", 1);
const older = transactionId(2, "0123456789abcdef", 1);
const younger = transactionId(3, "0123456789abcdef", 1);

Deno.test("a lock passes to its waiters from the oldest to the youngest", () => {
  const table = new LockTable();
  table.request(oldest, "k");
  table.request(younger, "k");
  table.request(older, "k");
  assert.deepEqual(table.release(oldest), [{ id: older, key: "k" }]);
  assert.deepEqual(table.release(older), [{ id: younger, key: "k" }]);
  assert.deepEqual(table.release(younger), []);
  assert.deepEqual(table.request(oldest, "k"), { kind: "granted" });
});

Deno.test("a key that is released early passes on, and is not released again", () => {
  const table = new LockTable();
  table.request(oldest, "k");
  table.request(older, "k");
  assert.deepEqual(table.releaseKey(oldest, "k"), [{ id: older, key: "k" }]);
  assert.deepEqual(table.releaseKey(oldest, "k"), []);
  assert.deepEqual(table.release(oldest), []);
  assert.deepEqual(table.request(younger, "k"), { kind: "wait" });
});

Deno.test("releasing a transaction twice frees no lock of another", () => {
  const table = new LockTable();
  table.request(oldest, "k");
  table.request(older, "k");
  table.release(oldest);
  assert.deepEqual(table.release(oldest), []);
  assert.deepEqual(table.request(younger, "k"), { kind: "wait" });
});
