// Sessions, timers and a prepared transaction open after an upgrade, and after a rollback.
import assert from "node:assert/strict";
import { tempFolder } from "../harness/processes.ts";
import { waitFor } from "../harness/wait.ts";
import { hasSessions, previousRelease, releases } from "./releases.ts";
import { Runtime } from "./runtimes.ts";
import { optionsFor, unpackFixture, type Variant, variantsOf } from "./state_fixtures.ts";

const expected = {
  unfinished: ["committing"],
  balances: { "in-database": 3, "in-journal": 5, timed: 7, payer: 70, payee: 30 },
  events: [100, -30],
};
const recovered = { ...expected, unfinished: [] };

async function contentsOf(runtime: Runtime, folder: string, variant: Variant): Promise<unknown> {
  const child = await runtime.run("read_sessions.ts", [folder], optionsFor(variant));
  return (await child.event<{ contents: unknown }>("contents")).contents;
}

for (const release of releases.filter(hasSessions)) {
  for (const variant of variantsOf(release)) {
    Deno.test(`the ${variant} sessions of release ${release} open, and their transaction commits`, async () => {
      await using folder = await tempFolder();
      await unpackFixture(release, variant, folder.path, "sessions");
      assert.deepEqual(await contentsOf(Runtime.current, folder.path, variant), expected);
    });
  }
}

Deno.test("new sessions survive a rollback and a second upgrade", async () => {
  await using folder = await tempFolder();
  await using previous = await Runtime.of(previousRelease);
  const variant = "encrypted";
  await previous.run("bootstrap.ts", [folder.path], optionsFor(variant)); // So it is not finalized.
  await Runtime.current.run("write_sessions.ts", [folder.path], optionsFor(variant));
  assert.deepEqual(await contentsOf(previous, folder.path, variant), expected);
  assert.deepEqual(await contentsOf(Runtime.current, folder.path, variant), recovered);
});

Deno.test("the previous release opens sessions that the current code has converted", async () => {
  await using folder = await tempFolder();
  await using previous = await Runtime.of(previousRelease);
  await unpackFixture(3, "plain", folder.path, "sessions");
  assert.deepEqual(await contentsOf(Runtime.current, folder.path, "plain"), expected);
  assert.deepEqual(await contentsOf(previous, folder.path, "plain"), recovered);
});

// A node replays its journals before it learns the cluster's format.
Deno.test("the previous release refuses the shard journals of a finalized cluster", async () => {
  await using folder = await tempFolder();
  await using previous = await Runtime.of(previousRelease);
  const options = optionsFor("plain");
  await Runtime.current.run("bootstrap.ts", [folder.path], options);
  await Runtime.current.run("write_sessions.ts", [folder.path], options);
  await using old = previous.start("read_sessions.ts", [folder.path], options);
  await waitFor(
    "the refusal",
    () => old.stderr.join("\n"),
    (log) => /journal has format version/.test(log),
  );
  await old.kill();
  assert.deepEqual(await contentsOf(Runtime.current, folder.path, "plain"), expected);
});
