// mycnet as JSR would serve it: `deno publish` sends the three packages to a stand-in registry.
import assert from "node:assert/strict";
import { join } from "node:path";
import { StandInRegistry } from "../../harness/jsr.ts";
import { rootPath, tempFolder } from "../../harness/processes.ts";
import { configure, greeterApp, Shell } from "./fixture.ts";

const packages = ["protocols/deno.json", "client/deno.json", "deno.json"];

const firstTest = `
import assert from "node:assert/strict";
import { createTestCluster } from "@mycnet/runtime/testing";
import app, { greeter } from "./app.ts";

Deno.test("greets", async () => {
  await using cluster = await createTestCluster(2);
  app(cluster.nodes[0]);
  assert.match(await cluster.nodes[1].client(greeter).hello("Ada"), /from node-1/);
});
`;

Deno.test("the published packages work in a project that has no clone", async (t) => {
  await using registry = new StandInRegistry();
  await using temp = await tempFolder();
  const project = join(temp.path, "project");
  await Deno.mkdir(project);
  const publisher = new Shell({ JSR_URL: registry.url });
  // Deno never fetches a version again, so a shared cache could hold that of an earlier run.
  const shell = new Shell({ JSR_URL: registry.url, DENO_DIR: join(temp.path, "cache") });
  const deno = (line: string) => shell.run([Deno.execPath(), ...line.split(" ")], project);
  const entryPoints: string[] = [];
  for (const config of packages) {
    // `deno task ok` checks the types.
    const flags = ["--token=stand-in", "--allow-dirty", "--no-check", "--no-provenance"];
    await publisher.run([Deno.execPath(), "publish", ...flags, "--config", config], rootPath);
    const { name, exports } = JSON.parse(await Deno.readTextFile(rootPath + config));
    entryPoints.push(...Object.keys(exports).map((it) => `jsr:${name}${it.slice(1)}`));
  }

  await t.step("after init, a first test has its imports", async () => {
    const advice = await deno("run -A jsr:@mycnet/runtime init --id a");
    assert.match(advice, /\n {2}deno run -A jsr:@mycnet\/runtime@[\d.]+ node\n/);
    await Deno.writeTextFile(join(project, "app.ts"), greeterApp("", '""'));
    await Deno.writeTextFile(join(project, "app_test.ts"), firstTest);
    assert.match(await deno("test --no-check"), /1 passed \| 0 failed/);
  });

  await t.step("the hook shares the React 18 of a project, also from a linked clone", async () => {
    const imports = { "@mycnet/client": "jsr:@mycnet/client", "react": "npm:react@18.3.1" };
    for (const links of [[], [`${rootPath}client`]]) {
      await using page = await tempFolder();
      const write = (name: string, text: string) => Deno.writeTextFile(join(page.path, name), text);
      await write("deno.json", JSON.stringify({ imports, links }));
      await write("page.ts", 'import "react";\nimport "@mycnet/client/react";\n');
      await shell.run([Deno.execPath(), "run", "-A", "page.ts"], page.path);
      const { npm } = JSON.parse(await Deno.readTextFile(join(page.path, "deno.lock")));
      assert.deepEqual(Object.keys(npm).filter((it) => it.startsWith("react@")), ["react@18.3.1"]);
    }
    const hook = await fetch(`${registry.url}@mycnet/client/0.1.0/react.ts`);
    assert.doesNotMatch(await hook.text(), /"npm:\/?react(@\*)?"/, "JSR would refuse it");
  });

  await t.step("each entry point can be imported", async () => {
    const imports = entryPoints.map((it) => `import "${it}";\n`);
    await Deno.writeTextFile(join(project, "all.ts"), imports.join(""));
    await deno("run -A all.ts");
  });

  await t.step("a node runs the application and serves its dashboard", async () => {
    await configure(project);
    const mycnet = [Deno.execPath(), "run", "-A", "@mycnet/runtime"];
    await using node = await shell.node(mycnet, ["app.ts"], project);
    const answer = await shell.run([...mycnet, "call", "greeter/hello", '"Ada"'], project);
    assert.match(answer, /from a/);
    const script = await fetch(`${node.admin}/dashboard/ui.js`);
    assert.match(await script.text(), /from "\.\/preact\.js"/);
  });
});
