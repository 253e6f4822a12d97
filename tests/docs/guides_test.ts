// What doc_examples_test.ts cannot see of the guides: their commands, and what is generated.
import assert from "node:assert/strict";
import { parse as parseJsonc } from "jsonc-parser";
import { catalog } from "../../plugins/catalog/mod.ts";
import { clusterTest } from "../harness/leaks.ts";
import {
  nodeArguments,
  rootPath,
  startDeno,
  started,
  startMycnet,
  tempFolder,
} from "../harness/processes.ts";

const read = (path: string) => Deno.readTextFileSync(rootPath + path);
/** The first code block of a language. */
const block = (text: string, language: string): string =>
  text.split(`\`\`\`${language}\n`)[1].split("```")[0];

clusterTest(
  "the README's plugin passes its test, and runs with the README's deno.json",
  async () => {
    await using folder = await tempFolder();
    await using created = startMycnet(["new", "shop"], { cwd: folder.path });
    assert.equal((await created.ended()).code, 0, created.stderr.join("\n"));
    const cwd = `${folder.path}/shop`;
    const readme = read("README.md");
    await Deno.writeTextFile(`${cwd}/least_busy.ts`, block(readme, "ts"));
    await Deno.writeTextFile(`${cwd}/least_busy_test.ts`, block(readme, "ts ignore"));
    const text = `{${block(readme, "jsonc")}}`;
    const project = JSON.parse(await Deno.readTextFile(`${cwd}/deno.json`));
    await Deno.writeTextFile(
      `${cwd}/deno.json`,
      JSON.stringify({ ...project, ...parseJsonc(text) }),
    );
    await using tests = startDeno(["task", "test", "--no-check"], { cwd });
    assert.equal((await tests.ended()).code, 0, tests.stdout.join("\n"));

    // Only the addresses are replaced, so that the node takes no fixed port.
    const anyPort = { bindAddress: "127.0.0.1:0" };
    const overlay = { mycnet: { node: anyPort, plugins: { admin: anyPort } } };
    await Deno.writeTextFile(`${cwd}/overlay.json`, JSON.stringify(overlay));
    const options = { cwd, env: { MYCNET_CONFIG_OVERLAY: "overlay.json" } };
    await using init = startMycnet(["init"], options);
    assert.equal((await init.ended()).code, 0, init.stderr.join("\n"));
    await using node = startDeno(["run", "-A", "@mycnet/runtime", ...nodeArguments], options);
    const { plugins } = await node.event<{ plugins: { id: string }[] }>("started");
    const running = plugins.map(({ id }) => id);
    const named = Object.keys(parseJsonc(text).mycnet.plugins);
    assert.deepEqual(named.filter((id) => !running.includes(id)), []);
    assert.equal((await node.stop()).code, 0, node.stderr.join("\n"));
  },
);

clusterTest("the installation page leads from an empty folder to an answered call", async () => {
  const installation = read("docs/installation.md");
  const service = installation.slice(installation.indexOf("## Run a module on a node"));
  await using folder = await tempFolder();
  const cwd = `${folder.path}/project`;
  await Deno.mkdir(cwd);
  await Deno.symlink(rootPath, `${folder.path}/mycnet`);
  const anyPort = { bindAddress: "127.0.0.1:0" };
  const declared = {
    ...JSON.parse(block(installation, "json")),
    mycnet: { node: anyPort, plugins: { admin: anyPort } },
  };
  await Deno.writeTextFile(`${cwd}/deno.json`, JSON.stringify(declared));
  await Deno.writeTextFile(`${cwd}/app.ts`, block(service, "ts"));
  const program = /`deno (run [^`]+)`\s+in\s+place/.exec(installation)![1].split(/\s+/);
  const mycnet = (...args: string[]) => startDeno([...program, ...args], { cwd });
  const [init, node, call] = block(service, "sh").split("\n")
    .map((line) => line.replace(/ *#.*|'/g, "").split(" ").slice(1));

  await using made = mycnet(...init);
  assert.equal((await made.ended()).code, 0, made.stderr.join("\n"));
  await using running = mycnet(...node, ...nodeArguments.slice(1));
  await started(running);
  await using called = mycnet(...call);
  assert.equal((await called.ended()).code, 0, called.stderr.join("\n"));
  assert.match(called.stdout.join(), /Hello, Ada, from first/);
});

clusterTest("the options are what the schemas say, and each is explained", async () => {
  await using schema = startMycnet(["schema", "--markdown"]);
  assert.equal((await schema.ended()).code, 0, schema.stderr.join("\n"));
  assert.deepEqual(schema.stdout.filter((line) => line.endsWith("|  |")), []);
  assert.deepEqual(
    read("docs/reference/options.md").split("\n").filter(Boolean),
    schema.stdout.filter(Boolean),
    "renew it: deno run -A mod.ts schema --markdown > docs/reference/options.md",
  );
});

Deno.test("the plugins guide lists exactly the plugins that cannot be switched off", () => {
  const [, section] = read("docs/guides/choosing-plugins.md").split("\n## Required plugins\n");
  const [table] = /(^\|.*\n)+/m.exec(section)!;
  const listed = Array.from(table.matchAll(/^\| `([^`]+)`/gm), ([, name]) => name);
  assert.deepEqual(listed.toSorted(), catalog.required.toSorted());
});
