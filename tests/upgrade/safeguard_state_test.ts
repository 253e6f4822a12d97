// A fixed life, a module's fingerprint, a stopped guest's name and a parked consumer still hold after
// an upgrade and a rollback.
import assert from "node:assert/strict";
import { patienceMs } from "../harness/wait.ts";
import { guestTest } from "../integration/memory/vm_fixture.ts";
import { assertFixturesOpen, readFolder, writeUnfinalized } from "./readers.ts";
import { hasSafeguards, previousRelease, releases } from "./releases.ts";
import { Runtime } from "./runtimes.ts";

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

guestTest("the safeguards of each release hold", (t) =>
  assertFixturesOpen(t, {
    contents: "safeguards",
    releases: releases.filter(hasSafeguards),
    inFolder: () => expected,
  }));

guestTest("new safeguards hold after a rollback", async () => {
  await using previous = await Runtime.of(previousRelease);
  // It starts two guests and up to nine nodes, one after another.
  await using folder = await writeUnfinalized("safeguards", "plain", {
    patienceMs: 5 * patienceMs,
  });
  assert.deepEqual(await readFolder(previous, "safeguards", folder.path), expected);
});
