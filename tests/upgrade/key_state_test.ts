// Idempotency keys, long ids, early signals and the like hold after an upgrade and a rollback.
import assert from "node:assert/strict";
import { assertFixturesOpen, readFolder, writeUnfinalized } from "./readers.ts";
import { hasKeys, previousRelease, releases } from "./releases.ts";
import { Runtime } from "./runtimes.ts";

const expected = {
  repeat: "writer",
  tasks: ["urgent", "open"],
  hasLogin: false,
  runs: { early: "2 by writer", long: "1 by reader", newer: "7 by reader" },
  job: "hello 2",
};

Deno.test("the idempotency keys, long ids and early signals of each release hold", (t) =>
  assertFixturesOpen(t, {
    contents: "keys",
    releases: releases.filter(hasKeys),
    inFolder: () => expected,
    inBackup: expected,
  }));

Deno.test("new idempotency keys, long ids and early signals hold after a rollback", async () => {
  await using previous = await Runtime.of(previousRelease);
  await using folder = await writeUnfinalized("keys");
  assert.deepEqual(await readFolder(previous, "keys", folder.path), expected);
});
