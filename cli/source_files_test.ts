import assert from "node:assert/strict";
import { tempFolder } from "../tests/harness/processes.ts";
import { watchSources } from "./source_files.ts";

Deno.test("a deno.json that is being saved in place is no change", async () => {
  await using folder = await tempFolder();
  const root = Deno.realPathSync(folder.path);
  Deno.writeTextFileSync(`${root}/deno.json`, '{ "imports": {} }');
  using sources = watchSources(root, root, () => Promise.resolve(undefined));
  Deno.writeTextFileSync(`${root}/deno.json`, "");
  Deno.writeTextFileSync(`${root}/app.ts`, "");
  assert.equal(await sources.changed, `${root}/app.ts`);
});
