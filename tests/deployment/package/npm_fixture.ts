/** What the tests of the npm packages share. */
import assert from "node:assert/strict";
import { join } from "node:path";
import { rootPath } from "../../harness/processes.ts";
import { sharedFolder } from "../../harness/shared_folder.ts";
import { cleanClone, configure, greeterApp, nodeOnlyShell, type Shell } from "./fixture.ts";

export const { version } = JSON.parse(Deno.readTextFileSync(`${rootPath}deno.json`));
export const npx = ["npx", "mycnet"];
export const hello = ["call", "greeter/hello", '"Ada"'];
/** The command without `npx` in between, which is slow to start and passes on no signal. */
export const commandOf = (project: string) => [join(project, "node_modules/.bin/mycnet")];

export const tarballName = `mycnet-runtime-${version}.tgz`;

/** Builds the runtime once for all tests. The folder has the tarball, `clone` and `deno-cache`. */
export function sharedBuild() {
  return sharedFolder("package", async (path) => {
    const shell = await nodeOnlyShell(path);
    const clone = await cleanClone(join(path, "clone"));
    await shell.run(["npm", "install"], clone);
    await shell.run(["npm", "pack", "--ignore-scripts", "--pack-destination", path], clone);
  });
}

/** Creates an npm project with these packages. */
export async function emptyProject(shell: Shell, path: string, ...packages: string[]) {
  await Deno.mkdir(path);
  await Deno.writeTextFile(join(path, "package.json"), '{ "type": "module" }');
  await shell.run(["npm", "install", ...packages], path);
  return path;
}

/** Asserts that a node of the project answers a call and serves its dashboard. */
export async function runsANode(shell: Shell, project: string) {
  const mycnet = commandOf(project);
  await Deno.writeTextFile(join(project, "app.ts"), greeterApp("", '"ok"'));
  await shell.run([...npx, "init", "--id", "a"], project);
  await configure(project);
  await using node = await shell.node(npx, ["app.ts"], project);
  assert.match(await shell.run([...mycnet, ...hello], project), /Hello, Ada, from a ok/);
  assert.match(await (await fetch(`${node.admin}/dashboard/preact.js`)).text(), /export ?\{/);
  const [address] = /http\S+/.exec(await shell.run([...mycnet, "dashboard"], project))!;
  assert.match(await (await fetch(address)).text(), /<html/);
  assert.equal((await node.stop()).code, 0);
  assert.doesNotMatch(node.stderr.join("\n"), /^[^{]/m, "Deno printed a notice");
}
