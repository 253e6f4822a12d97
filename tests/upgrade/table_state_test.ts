// Tables, a resharded type, a saved region and messages open after an upgrade and a rollback.
import assert from "node:assert/strict";
import { tempFolder } from "../harness/processes.ts";
import { hasTables, previousRelease, releases } from "./releases.ts";
import { Runtime } from "./runtimes.ts";
import {
  isRestored,
  optionsFor,
  unpackFixture,
  type Variant,
  variantsOf,
} from "./state_fixtures.ts";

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

async function contentsOf(runtime: Runtime, variant: Variant, ...args: string[]): Promise<unknown> {
  const child = await runtime.run("read_tables.ts", args, optionsFor(variant));
  return (await child.event<{ contents: unknown }>("contents")).contents;
}

for (const release of releases.filter(hasTables)) {
  for (const variant of variantsOf(release)) {
    Deno.test(`the ${variant} tables, saved region and messages of release ${release} open`, async () => {
      await using folder = await tempFolder();
      await unpackFixture(release, variant, folder.path, "tables");
      assert.deepEqual(await contentsOf(Runtime.current, variant, folder.path), inFolder);

      if (!isRestored(release, variant)) return;
      await using target = await tempFolder();
      const backup = `${folder.path}/tables.backup`;
      assert.deepEqual(await contentsOf(Runtime.current, variant, target.path, backup), inBackup);
    });
  }
}

Deno.test("new tables, a saved region and messages open after a rollback", async () => {
  await using folder = await tempFolder();
  await using previous = await Runtime.of(previousRelease);
  await previous.run("bootstrap.ts", [folder.path], optionsFor("plain")); // So it is not finalized.
  await Runtime.current.run("write_tables.ts", [folder.path], optionsFor("plain"));
  assert.deepEqual(await contentsOf(previous, "plain", folder.path), inFolder);
});
