// A fixed life, a module's fingerprint, a stopped guest's name and a parked consumer still hold after
// an upgrade and a rollback.
import assert from "node:assert/strict";
import { tempFolder } from "../harness/processes.ts";
import { patienceMs } from "../harness/wait.ts";
import { guestTest } from "../integration/memory/vm_fixture.ts";
import { hasSafeguards, previousRelease, releases } from "./releases.ts";
import { Runtime } from "./runtimes.ts";
import { optionsFor, unpackFixture, type Variant, variantsOf } from "./state_fixtures.ts";

const expected = {
  guests: {
    listed: ["diskless is stopped on a", "web is stopped on a"],
    namesakes: ["already_exists", "already_exists"],
    afterRemoval: ["diskless"],
  },
  heap: { otherBuildRan: false, end: [0, 7, 7] },
  consumer: { beforeRetry: [], wasParked: true, afterRetry: ["poison by call"] },
  passes: { atMinute60: [null, { uses: 0 }], atMinute71: [null, null] },
};

async function assertHolds(runtime: Runtime, variant: Variant, folder: string): Promise<void> {
  const child = await runtime.run("read_safeguards.ts", [folder], optionsFor(variant));
  assert.deepEqual((await child.event<{ contents: unknown }>("contents")).contents, expected);
}

for (const release of releases.filter(hasSafeguards)) {
  for (const variant of variantsOf(release)) {
    guestTest(`the ${variant} safeguards of release ${release} hold`, async () => {
      await using folder = await tempFolder();
      await unpackFixture(release, variant, folder.path, "safeguards");
      await assertHolds(Runtime.current, variant, folder.path);
    });
  }
}

guestTest("new safeguards hold after a rollback", async () => {
  await using folder = await tempFolder();
  await using previous = await Runtime.of(previousRelease);
  await previous.run("bootstrap.ts", [folder.path], optionsFor("plain")); // So it is not finalized.
  // It starts two guests and up to nine nodes, one after another.
  const options = { ...optionsFor("plain"), patienceMs: 5 * patienceMs };
  await Runtime.current.run("write_safeguards.ts", [folder.path], options);
  await assertHolds(previous, "plain", folder.path);
});
