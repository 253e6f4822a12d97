import assert from "node:assert/strict";
import { root } from "../../lint/tree.ts";
import { allMarks } from "./marks.ts";

Deno.test("the simulator's README lists every mark", () => {
  const page = Deno.readTextFileSync(new URL("simulator/README.md", root));
  const section = page.split("\n## ").find((it) => it.startsWith("Marks"));
  const listed = Array.from(section.matchAll(/^\| `(.+?)`/gm), (it) => it[1]);
  assert.deepEqual(listed.toSorted(), allMarks.toSorted());
});
