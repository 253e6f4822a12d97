// Histories, consumers, partitions and saved regions open after an upgrade and a rollback.
import assert from "node:assert/strict";
import { assertFixturesOpen, readFolder, writeUnfinalized } from "./readers.ts";
import { hasHistory, previousRelease, releases } from "./releases.ts";
import { Runtime } from "./runtimes.ts";

const expected = {
  causes: { "acme/1": "call", "acme/3": "operator" },
  titles: ["Copier", "Scanner", "Printer"],
  printers: ["acme/2", "acme/3"],
  ends: [1, 2],
  unknownTimers: 0,
};
/** Release 6 did not record the timers of a deleted session. */
const withUnknownTimer = { ...expected, unknownTimers: 1 };

Deno.test("the history and saved region of each release open", (t) =>
  assertFixturesOpen(t, {
    contents: "history",
    releases: releases.filter(hasHistory),
    inFolder: (release) => release === 6 ? withUnknownTimer : expected,
  }));

Deno.test("a new history and saved region open after a rollback", async () => {
  await using previous = await Runtime.of(previousRelease);
  await using folder = await writeUnfinalized("history");
  assert.deepEqual(await readFolder(previous, "history", folder.path), expected);
});
