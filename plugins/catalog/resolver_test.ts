import assert from "node:assert/strict";
import { z } from "zod";
import { providePlugin } from "../../core/kernel/plugin.ts";
import { coordination, definePlugin, discovery, store } from "../../core/mod.ts";
import { startPlugin } from "../../tests/harness/start_plugin.ts";
import { catalog } from "./mod.ts";
import { table } from "./table.ts";

async function resolve(config) {
  const entries = await catalog.resolve(config, { baseDir: "/", load: () => assert.fail() });
  catalog.checkNeeds(entries, config);
  return Object.fromEntries(entries.map(({ id, reason }) => [id, reason.by ?? reason.kind]));
}

const runningOf = async (config, names) => {
  const running = await resolve(config);
  return names.split(" ").filter((it) => it in running).join(" ");
};

Deno.test("each row names existing plugins, and provides what it is the default for", async () => {
  for (const [name, { load, defaultFor, needs = [], brings = [] }] of Object.entries(table)) {
    const { default: plugin } = await load();
    assert.equal(plugin.name, name);
    if (defaultFor !== undefined) assert.equal(plugin.provides.id, defaultFor.id, name);
    assert.deepEqual([...needs, ...brings].filter((it) => !(it in table)), [], name);
  }
});

Deno.test("each built-in plugin can be the only declared one", async () => {
  for (const name of Object.keys(table)) {
    const entries = await catalog.resolve({ defaults: false, plugins: { [name]: {} } }, {
      baseDir: "/",
    });
    const provided = ["settings", "node", ...entries.map((it) => it.plugin.provides.id)];
    const needs = entries.flatMap((it) => Object.values(it.plugin.needs));
    const unmet = needs.filter((it) => it.arity === "one" && !provided.includes(it.id));
    assert.deepEqual(unmet, [], name);
  }
});

Deno.test("without defaults, a node runs what is declared, needed or required", async () => {
  const plugins = { tls: {}, dns: {}, services: { balancer: "sticky" } };
  assert.deepEqual(await resolve({ defaults: false, plugins }), {
    "identity": "required",
    "policy": "required",
    "certificates": "required",
    "removal": "required",
    "peers": "required",
    "messenger": "required",
    "tls": "declared",
    "dns": "declared",
    "services": "declared",
    "databases": "certificates",
    "delivery": "messenger",
    "mycnet.suspects": "delivery",
    "spores": "services",
    "latent": "services",
    "sticky": "services",
    "file": "spores",
  });
});

Deno.test("a need is met by a built-in plugin only if no other meets it", async () => {
  const locks = { "mycnet.locks": {} };
  const own = providePlugin("own", coordination, {});
  const user = definePlugin({
    name: "user",
    summary: "Needs an engine.",
    provides: { id: "user", arity: "one" },
    needs: { coordination },
    config: z.strictObject({}),
    setup: () => ({}),
  });
  const cases = [
    [locks, "tls raft"],
    [{ user }, "tls raft"],
    [{ ...locks, user, own }, "tls"],
    [{ ...locks, "etcd-coordination": {} }, "tls"],
    [{ ...locks, raft: false }, "tls"],
    [{ quic: {} }, ""],
    [{ relay: {} }, "tls"],
  ];
  for (const [plugins, expected] of cases) {
    assert.equal(await runningOf({ defaults: false, plugins }, "tls raft"), expected);
  }
});

Deno.test("a plugin that is needed and switched off is named", async () => {
  await assert.rejects(resolve({ plugins: { latent: false } }), {
    code: "plugin_missing",
    message: /"services" needs the plugin "latent"/,
    remedy: 'Remove "latent": false from mycnet.plugins.',
  });
  await assert.rejects(resolve({ defaults: false, plugins: { policy: false } }), {
    code: "config_invalid",
    message: /policy: cannot be disabled/,
  });
});

Deno.test("a client starts no plugin that can do nothing on it", async () => {
  const names = "swim sockets invitations";
  assert.equal(await runningOf({ node: { type: "sclerotia" } }, names), names);
  assert.equal(await runningOf({ node: { type: "rhizomorph" } }, names), "swim sockets");
  assert.equal(await runningOf({ node: { type: "hyphae" } }, names), "");
});

Deno.test("gossip and Raft are defaults where there are keys and a place to take links", async () => {
  const all = "sockets swim file raft";
  const cases = [
    [{}, all],
    [{ node: { bindAddress: "127.0.0.1:7000" }, plugins: { tls: {}, identity: {} } }, all],
    [{ node: { bindAddress: false } }, "file raft"],
    [{ plugins: { tls: false } }, ""],
    [{ plugins: { identity: { insecure: true } } }, ""],
    [{ plugins: { swim: false } }, "file raft"],
    // Declared, it runs wherever it is.
    [{ plugins: { swim: {}, tls: false, identity: { insecure: true } } }, all],
    [{ node: { bindAddress: false }, plugins: { swim: { join: ["a:7946"] } } }, all],
  ];
  for (const [config, expected] of cases) {
    assert.equal(await runningOf(config, all), expected, JSON.stringify(config));
  }
});

const options = { baseDir: "/", load: () => assert.fail() };
const idsOf = (entries, name) => entries.filter((it) => it.plugin.name === name).map((it) => it.id);

Deno.test("a plugin of another capability with a built-in one's id displaces nothing", async () => {
  const unrelated = { id: "unrelated", arity: "one" };
  const namesOf = (entries) => entries.map((it) => it.plugin.name);
  for (const config of [{}, { defaults: false, plugins: { sessions: {} } }]) {
    const expected = namesOf(await catalog.resolve(config, options));
    for (const [id, { isSealed }] of Object.entries(table)) {
      if (isSealed || config.plugins?.[id]) continue;
      const plugins = { ...config.plugins, [id]: providePlugin("own", unrelated, {}) };
      const entries = await catalog.resolve({ ...config, plugins }, options);
      catalog.checkNeeds(entries, config);
      assert.deepEqual(namesOf(entries).filter((it) => it !== "own"), expected, id);
      assert.deepEqual(idsOf(entries, "own"), [id]);
      assert.equal(new Set(entries.map((it) => it.id)).size, entries.length, id);
    }
  }
  const program = catalog.withPlugins([providePlugin("file", unrelated, {})]);
  assert.deepEqual(idsOf(await program.resolve({}, options), "file"), ["mycnet.file", "file"]);
});

Deno.test("a built-in plugin beside a namesake keeps its own id, and survives a reload", async () => {
  const config = { plugins: { round_robin: providePlugin("own", coordination, {}) } };
  const pluginOf = async () =>
    (await catalog.resolve(config, options)).find((it) => it.id === "mycnet.round_robin").plugin;
  const plugin = await pluginOf();
  assert.equal(await pluginOf(), plugin);
  await using started = await startPlugin(plugin, { id: "mycnet.round_robin" });
  assert.equal(started.value.id, "round_robin");
});

Deno.test("a built-in plugin is replaced by its id, or runs under a third one", async () => {
  const fileIds = async (plugins) => idsOf(await catalog.resolve({ plugins }, options), "file");
  assert.deepEqual(await fileIds({ file: providePlugin("own", store, {}) }), []);
  const file = providePlugin("own", discovery, {});
  assert.deepEqual(await fileIds({ file, disk: { use: "file" } }), ["disk"]);
  assert.deepEqual(await fileIds({ file, disk: providePlugin("disk", store, {}) }), []);
});

Deno.test('a built-in plugin beside a namesake is configured or switched off as "mycnet.<id>"', async () => {
  const builtIn = async (plugins, name) =>
    (await catalog.resolve({ plugins }, options)).filter((it) => it.plugin.name === name)
      .map(({ id, config, path }) => [id, config, path.join(".")]);
  const own = providePlugin("own", discovery, {});
  const config = { inMemory: true };
  assert.deepEqual(
    await builtIn({ "file": own, "mycnet.file": config }, "file"),
    [["mycnet.file", config, "mycnet.plugins.mycnet.file"]],
  );
  assert.deepEqual(await builtIn({ "admin": own, "mycnet.admin": false }, "admin"), []);
  const replacement = providePlugin("own", store, {});
  assert.deepEqual(await builtIn({ "file": replacement, "mycnet.file": config }, "file"), []);
});
