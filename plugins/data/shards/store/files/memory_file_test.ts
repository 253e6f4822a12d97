import assert from "node:assert/strict";
import { mebibyte } from "../../../../../core/kit/byte_size.ts";
import { MemoryFile } from "./memory_file.ts";

Deno.test("an in-memory database has the host's cache size, and gives back free pages", async () => {
  await using file = new MemoryFile(mebibyte, () => Promise.resolve());
  const database = file.current();
  assert.equal(database.cacheBytes, mebibyte);
  database.all("INSERT INTO blocks (data) VALUES (zeroblob(?))", mebibyte);
  assert.ok(database.liveBytes > mebibyte);
  database.all("DELETE FROM blocks");
  assert.ok(database.liveBytes < mebibyte / 10);
  assert.equal(database.releasePages(), false);
  assert.equal(database.all("PRAGMA freelist_count")[0].freelist_count, 0);
});
