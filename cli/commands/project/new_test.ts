import assert from "node:assert/strict";
import { existsSync } from "node:fs";
import { cli, FakeIo, inFolder } from "../../fakes.ts";

function run(cwd: string, ...args: string[]) {
  return cli(args, Object.assign(new FakeIo(), { cwd }));
}
const json = (path: string) => JSON.parse(Deno.readTextFileSync(path));

Deno.test("a new project depends on the source that is named", () =>
  inFolder(async (folder) => {
    await Deno.writeTextFile(`${folder}/my copy.tgz`, "bytes");
    const url = "git+ssh://git@example.com/mycnet.git#v1";
    await run(folder, "new", "My App", "--from", "my copy.tgz", "--no-install");
    await run(folder, "new", "b", "--from", url, "--no-install");

    const { name, dependencies } = json(`${folder}/My App/package.json`);
    assert.deepEqual([name, dependencies["@mycnet/runtime"]], [
      "my-app",
      "file:vendor/my-copy.tgz",
    ]);
    assert.equal(Deno.readTextFileSync(`${folder}/My App/vendor/my-copy.tgz`), "bytes");
    assert.equal(json(`${folder}/b/package.json`).dependencies["@mycnet/runtime"], url);
  }));

Deno.test("by default a new project links to the clone that is running", () =>
  inFolder(async (folder) => {
    assert.equal((await run(folder, "new", "a")).code, 0);
    const { links, tasks } = json(`${folder}/a/deno.json`);
    assert.ok(existsSync(`${folder}/a/${links[0]}/mod.ts`));
    assert.deepEqual(Object.keys(tasks), ["mycnet", "dev", "cluster", "test", "compile"]);
  }));

Deno.test("new overwrites nothing, and writes nothing after a mistake", () =>
  inFolder(async (folder) => {
    await Deno.writeTextFile(`${folder}/app.ts`, "mine");
    assert.match((await run(folder, "new", ".")).err, /is not empty/);
    assert.match((await run(folder, "new", "app.ts")).err, /is not a folder/);
    assert.match((await run(folder, "new")).err, /expected <folder>/);
    assert.match((await run(folder, "new", "a", "--from", "no.tgz")).err, /no\.tgz does not exist/);
    assert.match((await run(folder, "new", "a", "--from", ".")).err, /neither a \.tgz file nor/);
    assert.match((await run(folder, "new", "--plugin", "transprt", "a")).err, /mean "transport"/);
    assert.match((await run(folder, "new", "--plugin", "transport", "tls")).err, /is taken/);
    assert.deepEqual(Array.from(Deno.readDirSync(folder), ({ name }) => name), ["app.ts"]);
  }));

Deno.test("init --if-missing creates a cluster once", () =>
  inFolder(async (folder) => {
    assert.match((await run(folder, "init", "--if-missing")).out, /^Created the cluster/);
    assert.deepEqual(await run(folder, "init", "--if-missing"), { code: 0, out: "", err: "" });
  }));

Deno.test("a new project keeps backups out of git and out of its image", () =>
  inFolder(async (folder) => {
    await run(folder, "new", "a");
    const linesOf = (name: string) => Deno.readTextFileSync(`${folder}/a/${name}`).split("\n");
    assert.ok(linesOf(".gitignore").includes("*.backup"));
    assert.ok(linesOf(".dockerignore").includes("**/*.backup"));
  }));
