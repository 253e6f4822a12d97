import assert from "node:assert/strict";
import { tempFolder } from "../../tests/harness/processes.ts";
import { writableFolders } from "./writable_folders.ts";

Deno.test("a file or a missing path makes the folder around it writable", async () => {
  await using folder = await tempFolder();
  const at = (name: string) => `${folder.path}/${name}`;
  await Deno.mkdir(at("files"));
  await Deno.mkdir(at("keys"));
  await Deno.writeTextFile(at("keys/ring"), "");
  const paths = ["files", "keys/ring", "backups/shop", "state", "state/db"].map(at);
  const folders = await writableFolders(paths, at("state"), Deno.uid()!);
  assert.deepEqual(folders, ["files", "keys", "backups"].map(at));
  assert((await Deno.stat(at("backups"))).isDirectory);
});
