import assert from "node:assert/strict";
import { DatabaseSync } from "node:sqlite";
import { sessionsIn } from "../../../../../tests/harness/session_rows.ts";
import { StoredRows } from "../stored/stored_rows.ts";
import { Conversion } from "./conversion.ts";

const row = { key: "k", due: 9, sealed: 0, value: Uint8Array.of(0x90) };

Deno.test("a conversion logs its progress every 10 s, with only the counts of shards", async () => {
  using file = new DatabaseSync(":memory:");
  const database = sessionsIn(file);
  for (let shard = 0; shard < 5; shard++) {
    const rows = StoredRows.of(database, "t", shard);
    await rows.write([row], rows.checkpoint.put({ ...row, key: "" }, ""), false);
  }
  let nowMs = 0;
  const progress = [];
  const finished = Promise.withResolvers<void>();
  const log = {
    info(message: string, fields: object) {
      if (message.startsWith("Converting")) progress.push(fields);
      if (message.startsWith("Converted")) finished.resolve();
    },
    warn: (message: string, fields: object) => finished.reject({ message, fields }),
  };
  await using _conversion = new Conversion(database, {
    host: { now: () => nowMs, sleep: () => Promise.resolve(), log } as never,
    format: () => 5,
    converted: () => nowMs += 4000,
  });
  await finished.promise;
  assert.deepEqual(progress, [{ shardsLeft: 5, shards: 5 }, { shardsLeft: 2, shards: 5 }]);
});

Deno.test("a conversion of shards without rows logs nothing", async () => {
  using file = new DatabaseSync(":memory:");
  const database = sessionsIn(file);
  const rows = StoredRows.of(database, "t", 0);
  await rows.write([], rows.checkpoint.put({ ...row, key: "" }, ""), false);
  const messages: string[] = [];
  const log = { info: (message: string) => messages.push(message) };
  const converted = Promise.withResolvers<void>();
  const conversion = new Conversion(database, {
    host: { now: () => 0, sleep: () => Promise.resolve(), log } as never,
    format: () => 5,
    converted: converted.resolve,
  });
  await converted.promise;
  await conversion[Symbol.asyncDispose]();
  assert.deepEqual(messages, []);
});
