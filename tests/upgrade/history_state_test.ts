// Histories, consumers, partitions and saved regions open after an upgrade and a rollback.
import assert from "node:assert/strict";
import { tempFolder } from "../harness/processes.ts";
import { hasHistory, previousRelease, releases } from "./releases.ts";
import { Runtime } from "./runtimes.ts";
import { optionsFor, unpackFixture, type Variant, variantsOf } from "./state_fixtures.ts";

const expected = {
  causes: { "acme/1": "call", "acme/3": "operator" },
  titles: ["Copier", "Scanner", "Printer"],
  printers: ["acme/2", "acme/3"],
  ends: [1, 2],
};

/** Returns the number of undone deletions whose timers were not recorded. */
async function assertOpens(runtime: Runtime, variant: Variant, folder: string): Promise<unknown> {
  const child = await runtime.run("read_history.ts", [folder], optionsFor(variant));
  const { contents, unknownTimers } = await child.event("contents");
  assert.deepEqual(contents, expected);
  return unknownTimers ?? 0;
}

for (const release of releases.filter(hasHistory)) {
  for (const variant of variantsOf(release)) {
    Deno.test(`the ${variant} history and saved region of release ${release} open`, async () => {
      await using folder = await tempFolder();
      await unpackFixture(release, variant, folder.path, "history");
      const unknownTimers = await assertOpens(Runtime.current, variant, folder.path);
      assert.equal(unknownTimers, release === 6 ? 1 : 0);
    });
  }
}

Deno.test("a new history and saved region open after a rollback", async () => {
  await using folder = await tempFolder();
  await using previous = await Runtime.of(previousRelease);
  await previous.run("bootstrap.ts", [folder.path], optionsFor("plain")); // So it is not finalized.
  await Runtime.current.run("write_history.ts", [folder.path], optionsFor("plain"));
  await assertOpens(previous, "plain", folder.path);
});
