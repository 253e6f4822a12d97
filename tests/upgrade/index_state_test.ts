// Indexes and a workflow with its own shards open after an upgrade, a restore and a rollback.
import assert from "node:assert/strict";
import { tempFolder } from "../harness/processes.ts";
import { hasIndexes, previousRelease, releases } from "./releases.ts";
import { Runtime } from "./runtimes.ts";
import {
  isRestored,
  optionsFor,
  unpackFixture,
  type Variant,
  variantsOf,
} from "./state_fixtures.ts";

const expected = {
  teams: { blue: ["cleo", "bob", "ada"], red: [] },
  emails: { ada: "unique_violation", cleo: "unique_violation", former: "free" },
  run: ["writer", "confirmed"],
  restored: 1,
};

async function assertOpens(runtime: Runtime, variant: Variant, ...args: string[]): Promise<void> {
  const child = await runtime.run("read_indexes.ts", args, optionsFor(variant));
  assert.deepEqual((await child.event<{ contents: unknown }>("contents")).contents, expected);
}

for (const release of releases.filter(hasIndexes)) {
  for (const variant of variantsOf(release)) {
    Deno.test(`the ${variant} indexes of release ${release} answer`, async () => {
      await using folder = await tempFolder();
      await unpackFixture(release, variant, folder.path, "indexes");
      await assertOpens(Runtime.current, variant, folder.path);

      if (!isRestored(release, variant)) return;
      await using target = await tempFolder();
      await assertOpens(Runtime.current, variant, target.path, `${folder.path}/indexes.backup`);
    });
  }
}

Deno.test("new indexes answer after a rollback", async () => {
  await using folder = await tempFolder();
  await using previous = await Runtime.of(previousRelease);
  await previous.run("bootstrap.ts", [folder.path], optionsFor("plain")); // So it is not finalized.
  await Runtime.current.run("write_indexes.ts", [folder.path], optionsFor("plain"));
  await assertOpens(previous, "plain", folder.path);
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
