import assert from "node:assert/strict";
import { join } from "node:path";
import staticPlugin from "../plugins/discovery/static.ts";
import { dialToJoin } from "./start.ts";
import { catalog } from "../plugins/catalog/mod.ts";
import { clusterTest } from "../tests/harness/leaks.ts";
import adminPlugin from "../plugins/operations/admin/plugin.ts";
import { runtimeVersion } from "../core/contracts/node.ts";
import { FakeIo, inFolder, input } from "./fakes.ts";
import { cliRuntime, overlay } from "./main.ts";
import { runCli } from "./mod.ts";

const entry = "file:///somewhere/mod.ts";
type Json = Readonly<Record<string, unknown>>;

Deno.test("the schema is of the whole key: the node, the profiles and every built-in plugin", async () => {
  const schema = await cliRuntime({ catalog }, { entry, isCustom: false }, dialToJoin).schema();
  const { node, profiles, plugins } = schema.properties as Record<string, Json>;
  const definitions = schema.$defs as Record<string, Json>;
  const resolved = ({ $ref }: Json) => definitions[String($ref).slice("#/$defs/".length)];
  for (const field of ["id", "type", "bindAddress", "maxConnections", "connectionTimeout"]) {
    assert.ok(field in (resolved(node).properties as Json), field);
  }
  assert.ok(resolved(profiles));
  const names = Object.keys(catalog.builtIns).sort();
  assert.deepEqual(Object.keys(plugins.properties as Json).sort(), names);
  for (const name of names) assert.ok(definitions[`plugin.${name}`], name);
  for (const own of ["settings", "program"]) assert.ok(!(own in (plugins.properties as Json)), own);
});

Deno.test("the program is the commands and the demo, under the version of the runtime", async () => {
  const runtime = cliRuntime({ catalog }, { entry, isCustom: false }, dialToJoin);
  assert.equal(runtime.version, runtimeVersion);
  const io = new FakeIo();
  assert.equal(await runCli(["--version"], io, runtime), 0);
  assert.match(io.stdout.text, new RegExp(`^mycnet ${runtimeVersion.replaceAll(".", "\\.")} `));
  assert.equal(await runCli(["help", "demo"], io, runtime), 0);
  assert.match(io.stdout.text, /--keep/);
});

clusterTest(
  "a node is started as the file declares it, with the id of the command line over it",
  async () => {
    await inFolder(async (folder) => {
      const config = join(folder, "deno.json");
      await Deno.writeTextFile(
        config,
        JSON.stringify({
          mycnet: {
            node: { id: "a", cluster: "c", type: "hyphae" },
            plugins: {
              "identity": { insecure: true },
              "tls": false,
              "admin": { bindAddress: "127.0.0.1:0" },
            },
          },
        }),
      );
      const lines: string[] = [];
      const runtime = cliRuntime({ catalog }, { entry, isCustom: false }, dialToJoin);
      const node = await runtime.startNode({
        config,
        node: { id: "b" },
        cwd: folder,
        log: (_level, message) => void lines.push(message),
      });
      assert.equal(node.id, "b");
      assert.deepEqual(node.addresses, []);
      const note = join(folder, ".mycnet", "nodes", "b", "admin.json");
      assert.equal(JSON.parse(await Deno.readTextFile(note)).address, node.adminAddress);
      assert.ok(lines.includes("Admin endpoint listening"));
      const ignored = await Deno.readTextFile(join(folder, ".mycnet", ".gitignore"));
      assert.equal(ignored, "*\n", "a token must not end up in version control");
      const token = await Deno.readTextFile(join(folder, ".mycnet", "nodes", "b", "admin.token"));
      assert.ok(!lines.join("\n").includes(token.trim()));
      await node.stop("the test is over");
      await node.closed;
      await assert.rejects(Deno.stat(note), Deno.errors.NotFound);
    });
  },
);

clusterTest("a boot that fails rejects with what helps", async () => {
  await inFolder(async (folder) => {
    const starting = cliRuntime({ catalog }, { entry, isCustom: false }, dialToJoin).startNode({
      config: undefined,
      node: { id: "a" },
      cwd: folder,
      log: () => {},
    });
    await assert.rejects(starting, { code: "plugin_setup_failed", remedy: /`mycnet init --id a`/ });
  });
});

Deno.test("standard input beyond 1 MiB is refused before any node is asked", async () => {
  const io = new FakeIo();
  io.stdin = input(JSON.stringify("x".repeat(1024 * 1024)));
  const runtime = cliRuntime({ catalog }, { entry, isCustom: false }, dialToJoin);
  const args = ["call", "greeter/hello", "-", "--admin", "http://127.0.0.1:1", "--token", "t"];
  assert.equal(await runCli(args, io, runtime), 1);
  assert.match(io.stderr.text, /standard input is larger than 1048576 bytes/);
});

Deno.test("schema shows the settings of one plugin as a table, and names those there are", async () => {
  const io = new FakeIo();
  const runtime = cliRuntime({ catalog }, { entry, isCustom: false }, dialToJoin);
  assert.equal(await runCli(["schema", "files"], io, runtime), 0);
  assert.match(io.stdout.text, /^SETTING +TYPE +DEFAULT/);
  assert.match(io.stdout.text, /\nroot +string/);
  assert.equal(await runCli(["schema", "admin"], io, runtime), 0);
  assert.match(io.stdout.text, /\ndrainTimeout +duration +"5s"/);
  assert.equal(await runCli(["schema", "fils"], io, runtime), 2);
  assert.match(io.stderr.text, /no plugin "fils", did you mean "files?"\?\n.*Use one of .*admin, /);
});

Deno.test("schema knows the plugins of one's own that the configuration uses", async () => {
  await inFolder(async (folder) => {
    const { href } = new URL("../plugin.ts", import.meta.url);
    await Deno.writeTextFile(
      join(folder, "quota.ts"),
      `import { capability, definePlugin } from "${href}";
       import { z } from "${import.meta.resolve("zod")}";
       export default definePlugin({
         name: "quota", summary: "Limits who asks.", provides: capability("quota"), needs: {},
         config: z.strictObject({ most: z.int().default(5).describe("Requests a second.") }),
         setup: () => ({}),
       });`,
    );
    const plugins = { "limits": { "use": "./quota.ts", "config": { "most": 7 } } };
    await Deno.writeTextFile(join(folder, "deno.json"), JSON.stringify({ mycnet: { plugins } }));
    const io = Object.assign(new FakeIo(), { cwd: folder });
    const runtime = cliRuntime({ catalog }, { entry, isCustom: false }, dialToJoin);
    assert.equal(await runCli(["schema", "limits"], io, runtime), 0, io.stderr.text);
    assert.match(io.stdout.text, /\nmost +integer +5 +Requests a second\./);
    io.stdout.text = "";
    assert.equal(await runCli(["schema"], io, runtime), 0);
    const { properties, $defs } = JSON.parse(io.stdout.text);
    assert.ok($defs["instance.limits"].properties.most);
    assert.ok(properties.plugins.properties.limits);
  });
});

const path = ["mycnet"];

Deno.test("what the command line says is laid over the plugins, under whatever names they are declared", () => {
  const entries = [
    { id: "endpoint", plugin: adminPlugin, config: { bindAddress: "h:1", insecure: true }, path },
    { id: "seeds", plugin: staticPlugin, config: { seeds: ["h:2", { address: "h:3" }] } },
  ];
  const before = structuredClone(entries.map(({ config }) => config));
  const changed = overlay({ adminAddress: "h:4", seeds: ["h:5"] })(entries);
  assert.deepEqual(changed.map(({ config }) => config), [
    { bindAddress: "h:4", insecure: true },
    { seeds: ["h:2", { address: "h:3" }, "h:5"] },
  ]);
  assert.deepEqual(changed.map(({ id, path }) => ({ id, path })), [
    { id: "endpoint", path },
    { id: "seeds", path: undefined },
  ]);
  assert.deepEqual(entries.map(({ config }) => config), before, "what was given stays as it was");
  assert.equal(overlay({})(entries), entries);
});

Deno.test("an option about a plugin that is switched off says so", () => {
  const off = (option: RegExp) => ({ code: "usage", message: option });
  assert.throws(() => overlay({ adminAddress: "h:1" })([]), off(/^--admin: .*"admin" is disabled/));
  assert.throws(() => overlay({ seeds: ["h:1"] })([]), off(/^--seed: .*"static" is disabled/));
});
