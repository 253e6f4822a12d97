// A node without all permissions converts and shrinks the sessions.db of release 3.
import assert from "node:assert/strict";
import { readdirSync } from "node:fs";
import { join } from "node:path";
import { DatabaseSync } from "node:sqlite";
import { tempFolder } from "../harness/processes.ts";
import { readFolder } from "./readers.ts";
import { previousRelease } from "./releases.ts";
import { Runtime } from "./runtimes.ts";
import { optionsFor, unpackFixture, variantsOf } from "./state_fixtures.ts";

for (const variant of variantsOf(3)) {
  Deno.test(`the ${variant} sessions of release 3 survive shrinking, for release ${previousRelease} too`, async () => {
    await using folder = await tempFolder();
    await using previous = await Runtime.of(previousRelease);
    await unpackFixture(3, variant, folder.path, "sessions");
    const files = readdirSync(folder.path, { recursive: true });
    const path = join(folder.path, files.find((it) => it.endsWith("sessions.db")));
    {
      using database = new DatabaseSync(path);
      database.exec("CREATE TABLE filler AS SELECT zeroblob(8000000); DROP TABLE filler");
    }
    assert(Deno.statSync(path).size > 8e6);
    await Runtime.current.run("shrink_sessions.ts", [folder.path, path], optionsFor(variant));
    assert(Deno.statSync(path).size < 1e6);
    const { balances } = await readFolder(previous, "sessions", folder.path, variant);
    assert.deepEqual(balances, {
      "in-database": 3,
      "in-journal": 5,
      timed: 7,
      payer: 70,
      payee: 30,
    });
  });
}
