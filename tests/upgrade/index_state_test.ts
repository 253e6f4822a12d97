// Indexes and a workflow with its own shards open after an upgrade, a restore and a rollback.
import assert from "node:assert/strict";
import { tempFolder } from "../harness/processes.ts";
import { assertFixturesOpen, readFolder, writeUnfinalized } from "./readers.ts";
import { hasIndexes, previousRelease, releases } from "./releases.ts";
import { Runtime } from "./runtimes.ts";
import { optionsFor, unpackFixture } from "./state_fixtures.ts";

const expected = {
  teams: { blue: ["cleo", "bob", "ada"], red: [] },
  emails: { ada: "unique_violation", cleo: "unique_violation", former: "free" },
  run: ["writer", "confirmed"],
  restored: 1,
};

Deno.test("the indexes of each release answer", (t) =>
  assertFixturesOpen(t, {
    contents: "indexes",
    releases: releases.filter(hasIndexes),
    inFolder: () => expected,
    inBackup: expected,
  }));

Deno.test("new indexes answer after a rollback", async () => {
  await using previous = await Runtime.of(previousRelease);
  await using folder = await writeUnfinalized("indexes");
  assert.deepEqual(await readFolder(previous, "indexes", folder.path), expected);
});

Deno.test("an index that release 5 left half migrated answers", async () => {
  await using folder = await tempFolder();
  await using fifth = await Runtime.of(5);
  await unpackFixture(5, "plain", folder.path, "indexes");
  const run = async (runtime: Runtime, timeout: string) => {
    const child = await runtime.run(
      "migrate_indexes.ts",
      [folder.path, timeout],
      optionsFor("plain"),
    );
    return await child.event<{ team: unknown; email: unknown }>("answers");
  };
  assert.equal((await run(fifth, "1s")).team, "unavailable");
  const { team, email } = await run(Runtime.current, "60s");
  assert.deepEqual([team, email], [["cleo", "ada"], "unique_violation"]);
});
