// `mycnet node --workers` from the npm package, through an upgrade to another installation.
import assert from "node:assert/strict";
import { join } from "node:path";
import { freePort } from "../../harness/ports.ts";
import { tempFolder } from "../../harness/processes.ts";
import { waitFor } from "../../harness/wait.ts";
import { startOf } from "../../integration/cli/workers_project.ts";
import { editJson, nodeOnlyShell } from "./fixture.ts";
import { commandOf, emptyProject, sharedBuild, tarballName } from "./npm_fixture.ts";

const app = `export default ({ id }) => console.log(JSON.stringify({
  event: "app", id, paths: [import.meta.url, Deno.mainModule, Deno.execPath()],
}));`;

Deno.test("a rolling restart moves a node and its worker to the mycnet and Deno that a link names", async () => {
  await using temp = await tempFolder();
  const at = (name: string) => join(temp.path, name);
  const shell = await nodeOnlyShell(temp.path);
  await using build = await sharedBuild();
  const node = { bindAddress: `127.0.0.49:${freePort()}`, stateDir: at("state") };
  for (const name of ["v1", "v2"]) {
    await emptyProject(shell, at(name), join(build.path, tarballName));
    await Deno.writeTextFile(at(`${name}/app.ts`), app);
    await editJson(at(`${name}/deno.json`), (config) => {
      config.mycnet = { node, plugins: { admin: { bindAddress: "127.0.0.1:0" } } };
    });
  }
  await Deno.symlink("v1", at("current"));
  const mycnet = commandOf(at("current"));
  await shell.run([...mycnet, "init", "--id", "a"], at("current"));
  const args = [at("current/app.ts"), "--config", at("current/deno.json"), "--workers", "1"];
  await using group = await shell.node(mycnet, args, temp.path);
  const assertRun = async (release: string, starts: number) => {
    for (const id of ["a", "a-w1"]) {
      const { paths } = await startOf(group, id, starts);
      assert.deepEqual(paths.filter((it) => !it.includes(`/${release}/`)), []);
    }
  };
  await assertRun("v1", 1);

  await Deno.remove(at("current"));
  await Deno.symlink("v2", at("current"));
  await waitFor("a healthy cluster", () => shell.run([...mycnet, "status"], at("current")));
  await shell.run([...mycnet, "rolling-restart"], at("current"));
  await assertRun("v2", 2);
  assert.equal((await group.stop()).code, 0, group.stderr.join("\n"));
});
