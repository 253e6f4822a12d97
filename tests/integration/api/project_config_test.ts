// A project's deno.json also serves its test clusters and its executable.
import assert from "node:assert/strict";
import { z } from "zod";
import { resolveDeclaration } from "../../../core/mod.ts";
import { capability, definePlugin } from "../../../plugin.ts";
import { createTestCluster } from "../../../testing.ts";
import { rootPath, tempFolder } from "../../harness/processes.ts";

const banner = capability<string>("banner");

Deno.test("a test cluster runs a project's plugins, without its ports and servers", async () => {
  await using folder = await tempFolder();
  await Deno.writeTextFile(
    `${folder.path}/banner.ts`,
    `import { capability, definePlugin } from "${rootPath}plugin.ts";
    import { z } from "zod";
    export default definePlugin({
      name: "banner",
      summary: "Provides its text.",
      provides: capability("banner"),
      needs: {},
      config: z.strictObject({ text: z.string() }),
      setup: ({ config }) => config.text,
    });`,
  );
  const mycnet = {
    node: { id: "production", bindAddress: "127.0.0.1:1", metadata: { tier: "gold" } },
    plugins: {
      "banner": { use: "./banner.ts", config: { text: "Open" } },
      "admin": { bindAddress: "127.0.0.1:1" },
      "etcd-coordination": { endpoints: ["http://127.0.0.1:1"] },
    },
  };
  const config = `${folder.path}/deno.json`;
  await Deno.writeTextFile(config, JSON.stringify({ mycnet }));
  const lines: unknown[] = [];
  await using cluster = await createTestCluster(1, {
    config,
    node: () => ({ log: (_level, message, fields) => void lines.push([message, fields]) }),
  });
  const worker = await cluster.add({ node: { type: "rhizomorph" }, log: () => {} });
  for (const node of cluster.nodes) {
    assert.equal(node.get(banner), "Open");
    assert.equal(node.adminAddress, undefined);
    assert.deepEqual(node.self.metadata, { tier: "gold" });
  }
  await worker.store("limits", z.int()).set("api", 1);
  cluster.nodes[0].log.info("Opened", { till: 1 });
  assert.match(JSON.stringify(lines.at(-1)), /"Opened".*"till":1/);
});

Deno.test("a contained plugin stands in for the module of its id or its name", async () => {
  const plugin = definePlugin({
    name: "shop-banner",
    summary: "Provides nothing.",
    provides: banner,
    needs: {},
    config: z.strictObject({}),
    setup: () => "",
  });
  const load = () => Promise.resolve({ default: plugin });
  const options = {
    builtIns: { "shop-banner": Object.assign(load, { isOwn: true }) },
    base: "/",
    load: () => Promise.reject(new Error("no such module")),
  };
  const entries = await resolveDeclaration({
    "shop-banner": { use: "./plugins/mod.ts" },
    "second": { use: "./shop_banner.ts" },
    "third": { use: "npm:@acme/shop-banner@1" },
  }, options);
  assert.deepEqual(entries.map((it) => it.plugin), [plugin, plugin, plugin]);
  const other = resolveDeclaration({ other: { use: "./other.ts" } }, options);
  await assert.rejects(other, { code: "plugin_unknown" });
});
