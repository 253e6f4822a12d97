// What npm builds from a clone by itself: the runtime from a git URL, and the client.
import assert from "node:assert/strict";
import { join } from "node:path";
import { rootPath, tempFolder } from "../../harness/processes.ts";
import { cleanClone, editJson, nodeOnlyShell, Shell } from "./fixture.ts";
import { commandOf, emptyProject, runsANode, version } from "./npm_fixture.ts";

Deno.test("npm builds the packages from a clone", async (t) => {
  await using temp = await tempFolder();
  const at = (name: string) => join(temp.path, name);
  const shell = await nodeOnlyShell(temp.path);
  const clone = await cleanClone(at("clone"));

  await t.step(
    "a project from the git URL runs a node, and pins new ones to its commit",
    async () => {
      const url = `git+file://${clone}`;
      const create = ["new", at("first"), "--from", url, "--no-install"];
      await new Shell().run([Deno.execPath(), "run", "-A", "mod.ts", ...create], rootPath);
      await shell.run(["npm", "install"], at("first"));
      await runsANode(shell, at("first"));
      await shell.run(
        [...commandOf(at("first")), "new", at("second"), "--no-install"],
        at("first"),
      );
      const { dependencies } = JSON.parse(await Deno.readTextFile(at("second/package.json")));
      const commit = await shell.run(["git", "rev-parse", "HEAD"], clone);
      assert.equal(dependencies["@mycnet/runtime"], `${url}#${commit}`);
    },
  );

  await t.step("the client packs, and type-checks and loads in a Node project", async () => {
    await shell.run(["npm", "pack", "--pack-destination", temp.path], join(clone, "client"));
    const packages = [at(`mycnet-client-${version}.tgz`), "typescript@5.9", "@types/node@20"];
    const project = await emptyProject(shell, at("web"), ...packages);
    await Deno.writeTextFile(
      join(project, "use.ts"),
      `import { CallError, client, type ClientOptions } from "@mycnet/client";
      const options: ClientOptions = { token: "t" };
      // @ts-expect-error: a token is no number.
      const wrong: ClientOptions = { token: 1 };
      console.log(typeof client, CallError.name);`,
    );
    await editJson(join(project, "tsconfig.json"), (config) => {
      config.compilerOptions = { strict: true, module: "nodenext", lib: ["es2022"] };
    });
    await shell.run(["npx", "tsc", "--skipDefaultLibCheck"], project);
    assert.equal(await shell.run(["node", "use.js"], project), "function CallError");
  });
});
