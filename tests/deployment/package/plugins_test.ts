// Plugin packages as their authors and users get them, on a machine with only Node.
import assert from "node:assert/strict";
import { join } from "node:path";
import { rootPath, tempFolder } from "../../harness/processes.ts";
import { configure, nodeOnlyShell, Shell } from "./fixture.ts";
import { commandOf, emptyProject, sharedBuild, tarballName } from "./npm_fixture.ts";

const kinds = ["transport", "discovery", "balancer", "spore-exchange", "memory-exchange"];

Deno.test("a new plugin of each kind passes its suite, and works in another project", async () => {
  await using temp = await tempFolder();
  const at = (name: string) => join(temp.path, name);
  const shell = await nodeOnlyShell(temp.path);
  await using build = await sharedBuild();
  const app = await emptyProject(shell, at("app"), join(build.path, tarballName));
  const plugins = { swim: false };
  for (const kind of kinds) {
    const folder = at(`my-${kind}`);
    await shell.run([...commandOf(app), "new", "--plugin", kind, folder], app);
    assert.match(await shell.run(["npm", "test"], folder), /[1-9]\d* passed \| 0 failed/);
    await shell.run(["npm", "pack"], folder);
    const readme = await Deno.readTextFile(join(folder, "README.md"));
    await shell.run(/npm install \S+/.exec(readme)![0].split(" "), app);
    const config = /```jsonc\n(.*?)```/s.exec(readme)![1];
    Object.assign(plugins, JSON.parse(`{${config}}`).mycnet.plugins);
    await Deno.remove(join(folder, "node_modules"), { recursive: true });
  }
  for (const id of ["a", "b", "c", "client", "island"]) {
    const type = { client: "hyphae", island: "rhizomorph" }[id] ?? "sclerotia";
    await shell.run([...commandOf(app), "init", "--id", id, "--type", type], app);
  }
  await configure(app, plugins);
  await Deno.copyFile(new URL("./plugin_cluster.ts", import.meta.url), join(app, "main.ts"));
  assert.match(
    await shell.run(["npx", "deno", "run", "-A", "main.ts"], app),
    /All five kinds work/,
  );
});

Deno.test("a new plugin that links to a clone passes its suite", async () => {
  await using temp = await tempFolder();
  const shell = new Shell();
  const mycnet = [Deno.execPath(), "run", "-A", `${rootPath}mod.ts`];
  await shell.run([...mycnet, "new", "--plugin", "transport", "web"], temp.path);
  const line = ["npm", "test", "--", "--filter", "in order"];
  assert.match(await shell.run(line, join(temp.path, "web")), /1 passed \| 0 failed/);
});
