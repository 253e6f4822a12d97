// A journal on a real disk, under a program that is killed at any moment.
import assert from "node:assert/strict";
import { fileURLToPath } from "node:url";
import { Child, taskPermissions, tempFolder } from "../../harness/processes.ts";

const program = fileURLToPath(new URL("./journal_program.ts", import.meta.url));

Deno.test("what a killed program was told to be on disk is there when it starts again", async () => {
  await using folder = await tempFolder();
  let told = 0;
  for (let life = 0; life < 5; life++) {
    const args = ["run", "--quiet", "--no-check", ...taskPermissions("node"), program, folder.path];
    await using child = new Child(Deno.execPath(), args);
    const { count } = await child.event<{ count: number }>("started");
    assert.ok(count >= told, `${count} of ${told}`);
    await child.line("some more", (line) => Number(line) > count + 400 || undefined);
    await child.kill();
    told = Number(child.stdout.findLast((line) => /^\d+$/.test(line)));
  }
  assert.ok(told > 2000);
});
