import assert from "node:assert/strict";
import { schemaChanges } from "./changes.ts";

Deno.test("the life simulation makes each change in the guide's table", async () => {
  const guide = await Deno.readTextFile(
    new URL("../../../../docs/guides/sessions.md", import.meta.url),
  );
  const [table] = /^\| change +\| deploy.*?\n\n/ms.exec(guide)!;
  const rows = table.trim().split("\n").slice(2);
  const isMade = (row) => Object.keys(schemaChanges).some((it) => row.startsWith(`| ${it}`));
  assert.deepEqual(rows.filter((it) => !isMade(it)), []);
});
