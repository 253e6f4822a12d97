// Sessions, timers and a prepared transaction open after an upgrade, and after a rollback.
import assert from "node:assert/strict";
import { tempFolder } from "../harness/processes.ts";
import { waitFor } from "../harness/wait.ts";
import { assertFixturesOpen, readFolder, writeUnfinalized } from "./readers.ts";
import { hasSessions, previousRelease, releases } from "./releases.ts";
import { Runtime } from "./runtimes.ts";
import { optionsFor, unpackFixture } from "./state_fixtures.ts";

const expected = {
  unfinished: ["committing"],
  balances: { "in-database": 3, "in-journal": 5, timed: 7, payer: 70, payee: 30 },
  events: [100, -30],
};
const recovered = { ...expected, unfinished: [] };

Deno.test("the sessions of each release open, and their transaction commits", (t) =>
  assertFixturesOpen(t, {
    contents: "sessions",
    releases: releases.filter(hasSessions),
    inFolder: () => expected,
  }));

Deno.test("new sessions survive a rollback and a second upgrade", async () => {
  await using previous = await Runtime.of(previousRelease);
  const variant = "encrypted";
  await using folder = await writeUnfinalized("sessions", variant);
  assert.deepEqual(await readFolder(previous, "sessions", folder.path, variant), expected);
  assert.deepEqual(await readFolder(Runtime.current, "sessions", folder.path, variant), recovered);
});

Deno.test("the previous release opens sessions that the current code has converted", async () => {
  await using folder = await tempFolder();
  await using previous = await Runtime.of(previousRelease);
  await unpackFixture(3, "plain", folder.path, "sessions");
  assert.deepEqual(await readFolder(Runtime.current, "sessions", folder.path), expected);
  assert.deepEqual(await readFolder(previous, "sessions", folder.path), recovered);
});

// A node replays its journals before it learns the cluster's format.
Deno.test("the previous release refuses the shard journals of a finalized cluster", async () => {
  await using folder = await tempFolder();
  await using previous = await Runtime.of(previousRelease);
  const options = optionsFor("plain");
  await Runtime.current.run("bootstrap.ts", [folder.path], options);
  await Runtime.current.run("write_sessions.ts", [folder.path], options);
  const readings = [{ folder: folder.path, stateKey: "" }];
  await using old = previous.start("read_sessions.ts", [JSON.stringify(readings)]);
  await waitFor(
    "the refusal",
    () => old.stderr.join("\n"),
    (log) => /journal has format version/.test(log),
  );
  await old.kill();
  assert.deepEqual(await readFolder(Runtime.current, "sessions", folder.path), expected);
});
