import assert from "node:assert/strict";
import { openInMemory } from "../database/database.ts";
import { DecryptedRows } from "../stored/decrypted_rows.ts";
import { RowBudget } from "../memory/row_budget.ts";
import { recordRows } from "../../rows/row_order.ts";
import { ShardCopy } from "../copy/shard_copy.ts";
import { MemoryCut } from "./memory_cut.ts";

Deno.test("a cut keeps the old rows, and no more memory than they take", async () => {
  await using database = openInMemory();
  const stored = new DecryptedRows(database, "type", 0);
  using copy = new ShardCopy(stored, undefined, { now: () => 0 }, new RowBudget());
  const put = (value) => copy.apply({ time: 0, rows: [{ key: '"a"', value, due: 0 }] }, 1);
  const old = new Uint8Array(100).fill(1);
  put(old);
  const cut = new MemoryCut({ run: 1, attempt: 1 }, { copy, uncommittedKeys: [] });
  cut.save('"a"');
  put(new Uint8Array(100));
  const [{ value }] = cut.scan(recordRows);
  assert.deepEqual(value, old);
  assert.equal(value.buffer.byteLength, old.length);
});
