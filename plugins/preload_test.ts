import assert from "node:assert/strict";
import { builtIns, catalog } from "./mod.ts";

Deno.test("exactly the default plugins are preloaded", async () => {
  const source = await Deno.readTextFile(new URL("./preload.ts", import.meta.url));
  const pathsIn = (text: string) => text.match(/"\.\/.+?"/g)!.sort();
  const names = [...catalog.required, ...Object.keys(catalog.defaults({}))];
  assert.deepEqual(pathsIn(source), pathsIn(names.map((it) => builtIns[it]).join()));
});
