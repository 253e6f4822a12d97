// Tables, a resharded type, a saved region and messages open after an upgrade and a rollback.
import assert from "node:assert/strict";
import { assertFixturesOpen, readFolder, writeUnfinalized } from "./readers.ts";
import { hasTables, previousRelease, releases } from "./releases.ts";
import { Runtime } from "./runtimes.ts";

const inBackup = {
  articles: [{ slug: "moss", author: "ada", at: "1970-01-02T00:00:00.000Z", likes: 3 }, null],
  byAuthor: ["1", "3"],
  duplicate: "unique_violation",
  orders: [{ total: 1 }, null, { total: 3 }, { total: 4 }],
  indexedOrders: 1,
};

const inFolder = {
  ...inBackup,
  shards: 5,
  likes: [3, 0],
  region: [0, 7, 7],
  deadLetters: ["invalid"],
  received: ["first", "second", "dead"],
};

Deno.test("the tables, saved region and messages of each release open", (t) =>
  assertFixturesOpen(t, {
    contents: "tables",
    releases: releases.filter(hasTables),
    inFolder: () => inFolder,
    inBackup,
  }));

Deno.test("new tables, a saved region and messages open after a rollback", async () => {
  await using previous = await Runtime.of(previousRelease);
  await using folder = await writeUnfinalized("tables");
  assert.deepEqual(await readFolder(previous, "tables", folder.path), inFolder);
});
