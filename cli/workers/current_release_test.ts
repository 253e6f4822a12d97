import assert from "node:assert/strict";
import { dirname } from "node:path";
import { tempFolder } from "../../tests/harness/processes.ts";
import { inCurrentRelease } from "./current_release.ts";

Deno.test("a process gets the runtime and the Deno of the release that the link names", async () => {
  await using folder = await tempFolder();
  const root = await Deno.realPath(folder.path);
  const files = ["node_modules/deno/deno", "node_modules/@mycnet/runtime/mod.js", "deno.json"];
  for (const it of files) {
    await Deno.mkdir(dirname(`${root}/new/${it}`), { recursive: true });
    await Deno.writeTextFile(`${root}/new/${it}`, "");
  }
  await Deno.symlink("new", `${root}/current`);
  const command = (denoIn: string, project: string) => [
    `${root}/${denoIn}/${files[0]}`,
    "run",
    `${root}/${project}/${files[1]}`,
    `--config=${root}/${project}/deno.json`,
  ];
  assert.deepEqual(inCurrentRelease(command("old", "current")), command("new", "new"));
});
