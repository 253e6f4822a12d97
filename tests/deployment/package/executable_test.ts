// One file with the user's application and plugins: as a bundle, and compiled.
import assert from "node:assert/strict";
import { existsSync } from "node:fs";
import { join } from "node:path";
import { rootPath, tempFolder } from "../../harness/processes.ts";
import { configure, invite, type Line, nanoidApp, Shell, wordPlugin } from "./fixture.ts";

const deno = Deno.execPath();
const builder = new Shell();

/** Makes a project whose main.ts passes an application and a plugin. */
async function project(path: string): Promise<string> {
  await builder.run([deno, "run", "-A", `${rootPath}mod.ts`, "new", path], rootPath);
  await builder.run([deno, "add", "npm:nanoid@5"], path);
  await Deno.writeTextFile(join(path, "app.ts"), nanoidApp);
  await Deno.writeTextFile(join(path, "word.ts"), wordPlugin);
  const main = await Deno.readTextFile(join(path, "main.ts"));
  await Deno.writeTextFile(
    join(path, "main.ts"),
    `import word from "./word.ts";\n${main.replace("plugins: []", "plugins: [word]")}`,
  );
  return path;
}

/** Runs a cluster of two with nothing but the program. */
async function runsACluster(program: Line, folder: string): Promise<void> {
  const shell = new Shell({ DENO_DIR: join(folder, "empty-cache") });
  const [first, second] = [join(folder, "a"), join(folder, "b")];
  for (const it of [first, second]) await Deno.mkdir(it);
  await configure(first);
  await configure(second, { word: { word: "configured" } });
  await shell.run([...program, "init", "--id", "a"], first);
  await using a = await shell.node(program, [], first);
  await invite(shell, program, first, second, ["--id", "b"]);
  await using b = await shell.node(program, ["--supervise"], second);

  const call = (...args: string[]) => shell.run([...program, "call", ...args], second);
  assert.match(await call("greeter/hello", '"Ada"', "--target", "a"), /from a xxx/);
  assert.match(await call("greeter/hello", '"Ada"', "--target", "b"), /from b xxx/);
  assert.equal(await call("word/get", "null", "--target", "a"), '"usual!"');
  assert.equal(await call("word/get", "null", "--target", "b"), '"configured!"');
  assert.match(await (await fetch(`${a.admin}/dashboard/preact.js`)).text(), /export ?\{/);
  assert.match(await shell.run([...program, "schema"], first), /Serves a word/);
  const { code, err } = await shell.result([...program, "node", "app.ts"], first);
  assert.equal(code, 2);
  assert.match(err, /application built in/);
  for (const node of [b, a]) assert.equal((await node.stop()).code, 0);
}

Deno.test("a bundle of main.ts runs the application and its plugins with an empty cache", async () => {
  await using temp = await tempFolder();
  const source = await project(join(temp.path, "shop"));
  const bundle = join(temp.path, "shop.js");
  await builder.run([deno, "bundle", "--output", bundle, "main.ts"], source);
  await Deno.remove(source, { recursive: true });
  await runsACluster([deno, "run", "--cached-only", "--allow-all", bundle], temp.path);
});

/**
 * Whether Deno's compile runtime, which is not on npm, is at hand: named in DENORT_BIN, or cached by
 * an earlier `deno compile`. MYCNET_REQUIRE_COMPILE=1 lets Deno download it.
 */
async function canCompile(): Promise<boolean> {
  if (Deno.env.get("MYCNET_REQUIRE_COMPILE") === "1" || Deno.env.has("DENORT_BIN")) return true;
  const { denoDir } = JSON.parse(await builder.run([deno, "info", "--json"], rootPath));
  const runtime = `dl/release/v${Deno.version.deno}/denort-${Deno.build.target}.zip`;
  if (existsSync(join(denoDir, runtime))) return true;
  console.log("Skipping the compiled executable: Deno's compile runtime is not cached.");
  return false;
}

Deno.test("the compiled executable runs the application and its plugins", {
  ignore: !await canCompile(),
}, async () => {
  await using temp = await tempFolder();
  const source = await project(join(temp.path, "shop"));
  await builder.run([deno, "task", "compile"], source);
  const executable = join(temp.path, "executable");
  await Deno.rename(join(source, "dist/shop"), executable);
  await Deno.remove(source, { recursive: true });
  await runsACluster([executable], temp.path);
});
