import assert from "node:assert/strict";
import { join } from "node:path";
import { z } from "zod";
import { capability, definePlugin, live, privatePaths } from "../../../core/mod.ts";
import { type Settings, settings } from "../../../core/contracts/node.ts";
import type { Host } from "../../../core/kernel/host.ts";
import { Kernel } from "../../../core/kernel/kernel.ts";
import { createHost } from "../../../core/kernel/real_host.ts";
import { initCluster } from "../identity/authority.ts";
import { hostId, settingsPlugin } from "./plugin.ts";

const host: Host = createHost({ log: () => {} });

/** What a declaration is read as. */
async function read(
  node: Record<string, unknown>,
  baseDir = "/nonexistent",
  profiles: Record<string, unknown> = {},
): Promise<Settings> {
  await using kernel = new Kernel(host);
  await kernel.apply([{
    id: "settings",
    plugin: settingsPlugin,
    config: { node, profiles, baseDir },
    path: ["mycnet"],
  }]);
  return kernel.get(settings);
}

async function inFolder(test: (folder: string) => Promise<void>): Promise<void> {
  const folder = await Deno.realPath(await Deno.makeTempDir());
  try {
    await test(folder);
  } finally {
    await Deno.remove(folder, { recursive: true });
  }
}

Deno.test("without a word and without a state folder, every setting has its default", async () => {
  assert.deepEqual(await read({}), {
    ephemeral: false,
    id: hostId(),
    type: "sclerotia",
    cluster: "local",
    bindAddress: "0.0.0.0:7000",
    advertiseAddress: undefined,
    datacenter: undefined,
    rack: undefined,
    machine: undefined,
    capacity: undefined,
    metadata: {},
    maxConnections: 1000,
    memoryLimitBytes: undefined,
    connectionTimeoutMs: 5000,
    stateDir: "/nonexistent/.mycnet",
    supervised: undefined,
    baseDir: "/nonexistent",
    profiles: {},
  });
});

Deno.test("a hyphae listens nowhere unless it is told to", async () => {
  assert.equal((await read({ type: "hyphae" })).bindAddress, undefined);
  assert.equal((await read({ type: "hyphae", bindAddress: ":7000" })).bindAddress, ":7000");
  assert.equal((await read({ bindAddress: false })).bindAddress, undefined);
});

Deno.test("what is left out comes from the state folder, what is said wins over it", async () => {
  await inFolder(async (folder) => {
    const stateDir = join(folder, ".mycnet");
    await initCluster({ stateDir, cluster: "prod", nodes: [{ id: "fern", type: "hyphae" }], host });
    const { id, type, cluster } = await read({}, folder);
    assert.deepEqual([id, type, cluster], ["fern", "hyphae", "prod"]);
    const said = await read({ type: "rhizomorph", cluster: "test" }, folder);
    assert.deepEqual([said.id, said.type, said.cluster], ["fern", "rhizomorph", "test"]);
    const other = await read({ id: "moss" }, folder);
    assert.deepEqual([other.id, other.type, other.cluster], ["moss", "sclerotia", "prod"]);
    await Deno.rename(stateDir, join(folder, "keys"));
    assert.equal((await read({ stateDir: "keys" }, folder)).id, "fern", "relative to the file");
    assert.equal((await read({ stateDir: join(folder, "keys") }, "/nonexistent")).id, "fern");
  });
});

Deno.test("of several nodes in the state folder one must be named; what is no node does not count", async () => {
  await inFolder(async (folder) => {
    const stateDir = join(folder, ".mycnet");
    await initCluster({ stateDir, cluster: "prod", nodes: [{ id: "a", type: "hyphae" }], host });
    await Deno.writeTextFile(join(stateDir, "nodes", "notes"), "");
    await Deno.mkdir(join(stateDir, "nodes", "Lost+Found"));
    assert.equal((await read({}, folder)).id, "a");
    await initCluster({ stateDir, nodes: [{ id: "b", type: "sclerotia" }], host });
    await assert.rejects(read({}, folder), {
      code: "plugin_setup_failed",
      message: /node\.id: .*\.mycnet contains 2 nodes \(a, b\)$/,
      remedy: /Select one with node\.id/,
    });
    assert.equal((await read({ id: "b" }, folder)).type, "sclerotia");
  });
});

Deno.test("a state folder that is damaged is an error that names the file", async () => {
  await inFolder(async (folder) => {
    const stateDir = join(folder, ".mycnet");
    await initCluster({ stateDir, cluster: "prod", nodes: [{ id: "a", type: "hyphae" }], host });
    const node = join(stateDir, "nodes", "a", "node.json");
    for (const text of ["{", "null", "[]", `{"type": "king"}`, `{"type": 5}`]) {
      await Deno.writeTextFile(node, text);
      await assert.rejects(read({}, folder), {
        message: /nodes\/a\/node\.json is corrupted: invalid "type"/,
        remedy: /Restore the file/,
      });
    }
    await Deno.writeTextFile(join(stateDir, "cluster.json"), `{"cluster": "../x"}`);
    await assert.rejects(read({}, folder), { message: /cluster\.json is corrupted/ });
  });
});

Deno.test("each wrong setting is refused with its field before anything starts", async () => {
  const cases: [Record<string, unknown>, RegExp][] = [
    [
      { bindAdress: ":1" },
      /^mycnet\.node: unknown key "bindAdress", did you mean "bindAddress"\?$/,
    ],
    [{ id: "A" }, /^mycnet\.node\.id: must be 1 to 63 characters/],
    [{ id: ".." }, /^mycnet\.node\.id: must be/],
    [{ cluster: "" }, /^mycnet\.node\.cluster: must be/],
    [{ type: "king" }, /^mycnet\.node\.type: /],
    [{ bindAddress: "localhost" }, /^mycnet\.node\.bindAddress: must be host:port/],
    [{ bindAddress: "127.0.0.1:65536" }, /^mycnet\.node\.bindAddress: .*at most 65535/],
    [{ advertiseAddress: "::1:7000" }, /^mycnet\.node\.advertiseAddress: .*brackets/],
    [{ capacity: { cpus: 0 } }, /^mycnet\.node\.capacity\.cpus: /],
    [{ metadata: { a: 5 } }, /^mycnet\.node\.metadata\.a: /],
    [
      { metadata: Object.fromEntries(Array.from({ length: 33 }, (_, at) => [`k${at}`, ""])) },
      /^mycnet\.node\.metadata: must have at most 32 labels$/,
    ],
    [{ maxConnections: 0 }, /^mycnet\.node\.maxConnections: /],
    [{ connectionTimeout: "soon" }, /^mycnet\.node\.connectionTimeout: write a duration/],
  ];
  for (const [node, message] of cases) {
    await assert.rejects(read(node), { code: "config_invalid", message });
  }
});

Deno.test("profiles are checked by pair and field, and a pair that is misspelt is named with the nearest", async () => {
  const overrides = {
    "sclerotia-rhizomorph": { encryption: "high", compressions: ["zstd", "none"] },
    "hyphae-sclerotia": { adaptation: { strategy: "latency-based" } },
  };
  assert.deepEqual((await read({}, "/nonexistent", overrides)).profiles, {
    ...overrides,
    "hyphae-sclerotia": {
      adaptation: { base: "standard", strategy: "latency-based", fallback: "minimal" },
    },
  });
  const cases: [Record<string, unknown>, RegExp][] = [
    [
      { "sclerotia-rhizomorf": {} },
      /^mycnet\.profiles: unknown key "sclerotia-rhizomorf", did you mean "sclerotia-rhizomorph"\?$/,
    ],
    [{ "hyphae-hyphae": { encryption: "none" } }, /^mycnet\.profiles\.hyphae-hyphae\.encryption: /],
    [{ wan: { encryption: "high" } }, /^mycnet\.profiles\.wan\.encryption: set it for a pair/],
    [
      { "hyphae-hyphae": { compresion: "low" } },
      /^mycnet\.profiles\.hyphae-hyphae: unknown key "compresion", did you mean "compression"\?$/,
    ],
  ];
  // What nothing goes by is refused by its name, with what there is.
  const pair = (override: unknown) => ({ "hyphae-hyphae": override });
  cases.push(
    [pair({ validation: "lax" }), /\.validation: .*"basic"/],
    [
      pair({ adaptation: { strategy: "latency-based", fallback: "x" } }),
      /\.adaptation\.fallback: /,
    ],
  );
  for (const [profiles, message] of cases) {
    await assert.rejects(read({}, "/nonexistent", profiles), { code: "config_invalid", message });
  }
});

Deno.test("the settings ask for the state folder, and for the host's name only without an id", () => {
  const permissions = (node: Record<string, unknown>) => {
    const parsed = settingsPlugin.parse({ node, baseDir: "/srv" });
    assert.ok(parsed.ok);
    return settingsPlugin.permissions(parsed.value);
  };
  // Also when they are not set: the node could not notice a state key that is set later.
  const env = [
    "MYCNET_STATE_KEY",
    "MYCNET_STATE_KEY_PATH",
    "CREDENTIALS_DIRECTORY",
    "MYCNET_STATE_SECRETS_ONLY",
  ];
  assert.deepEqual(permissions({ id: "a" }), {
    read: ["/srv/.mycnet"],
    write: ["/srv/.mycnet"],
    env,
  });
  assert.deepEqual(permissions({ stateDir: "/keys" }), {
    read: ["/keys"],
    write: ["/keys"],
    env,
    sys: ["hostname"],
  });
});

Deno.test("what is told to others changes without a restart; what holds the node together does not", async () => {
  await using kernel = new Kernel(host);
  const declare = (node: Record<string, unknown>) => [{
    id: "settings",
    plugin: settingsPlugin,
    config: {
      node: { id: "a", cluster: "c", type: "sclerotia", ...node },
      baseDir: "/nonexistent",
    },
  }];
  await kernel.apply(declare({ datacenter: "ams", maxConnections: 10 }));
  const before = kernel.get(settings);
  const { reconfigured } = await kernel.apply(
    declare({ rack: "r1", metadata: { tier: "web" }, advertiseAddress: "a.example:7000" }),
  );
  assert.deepEqual(reconfigured, ["settings"]);
  const { datacenter, rack, maxConnections, advertiseAddress } = before;
  assert.deepEqual(
    [datacenter, rack, maxConnections, advertiseAddress],
    [undefined, "r1", 1000, "a.example:7000"],
  );
  const { started } = await kernel.apply(declare({ bindAddress: "127.0.0.1:7001" }));
  assert.deepEqual(started.map(({ id }) => id), ["settings"]);
  await assert.rejects(kernel.apply(declare({ advertiseAddress: "0.0.0.0:7000" })), {
    code: "config_invalid",
    message: /advertiseAddress.*not a wildcard/,
  });
});

Deno.test("a memory limit above the container's is lowered to it, with a warning", async () => {
  const warnings = [];
  const log = (level, _message, fields) => void (level === "warn" && warnings.push(fields));
  const limitOf = async (memoryLimit: string) => {
    const resources = () => ({ memoryBytes: 512 * 2 ** 20 });
    await using kernel = new Kernel(Object.assign(createHost({ log }), { resources }));
    const config = { node: { memoryLimit }, baseDir: "/nonexistent" };
    await kernel.apply([{ id: "settings", plugin: settingsPlugin, config, path: ["mycnet"] }]);
    return kernel.get(settings).memoryLimitBytes! / 2 ** 20;
  };
  assert.deepEqual([await limitOf("256Mi"), await limitOf("512Mi")], [256, 512]);
  assert.deepEqual(warnings, []);
  assert.equal(await limitOf("2Gi"), 512);
  assert.deepEqual(warnings.map((it) => it.memoryLimit), ["2Gi"]);
});

Deno.test("a worker beside a node treats that node's keys as private too", async () => {
  async function privatePathsOf(id: string, stateDir: string): Promise<string[]> {
    await using kernel = new Kernel(host);
    const config = { node: { id, stateDir }, baseDir: "/nonexistent" };
    const reader = definePlugin({
      name: "reader",
      summary: "Lists the private paths.",
      provides: listed,
      needs: { paths: live(privatePaths), settings },
      config: z.strictObject({}),
      setup: ({ needs }) => ({ paths: needs.paths }),
    });
    await kernel.apply([
      { id: "settings", plugin: settingsPlugin, config },
      { id: "reader", plugin: reader },
    ]);
    return [...kernel.get(listed).paths];
  }
  const listed = capability("listed");
  const key = "/nonexistent/.mycnet/ca.key";
  assert.ok((await privatePathsOf("a-w1", ".mycnet/workers/a-w1")).includes(key));
  assert.ok(!(await privatePathsOf("b", ".mycnet/workers/b")).includes(key));
});
