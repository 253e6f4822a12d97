import assert from "node:assert/strict";
import { join } from "node:path";
import { createNode } from "../../../mod.ts";
import { catalog } from "../../../plugins/catalog/mod.ts";
import { DisabledPlugins } from "./disabled_plugins.ts";
import { ConfigSource } from "./source.ts";

Deno.test("false for an unknown plugin is refused, with a remedy", () => {
  const disabled = new DisabledPlugins(catalog);
  disabled.check({ plugins: { lan: { use: "tcp" } } });
  disabled.check({ plugins: { lan: false, quic: false } });
  const remedies = {
    "queues": 'Did you mean "mycnet.queues"?',
    "promethues": 'Did you mean "prometheus"?',
    "nothing-alike": /^Remove the entry/,
  };
  for (const [id, remedy] of Object.entries(remedies)) {
    const check = () => disabled.check({ plugins: { [id]: false } });
    assert.throws(check, { code: "config_invalid", remedy });
  }
});

Deno.test("a program may disable an instance of its file, but no misspelt plugin", async () => {
  const folder = await Deno.makeTempDir();
  try {
    const config = join(folder, "deno.json");
    const mycnet = {
      node: { bindAddress: false },
      plugins: { identity: { insecure: true }, tls: false, admin: false, lan: { use: "tcp" } },
    };
    await Deno.writeTextFile(config, JSON.stringify({ mycnet }));
    await assert.rejects(createNode({ config, plugins: { admn: false } }), /mycnet.plugins.admn/);
    await using _node = await createNode({ config, plugins: { lan: false } });
  } finally {
    await Deno.remove(folder, { recursive: true });
  }
});

Deno.test("a reload refuses a file that the next start would refuse", () => {
  const source = new ConfigSource(catalog, {}, {});
  const read = (lan: unknown) =>
    source.read({ path: "deno.json", text: "", value: { plugins: { lan } } });
  read({ use: "tcp" });
  assert.throws(() => read(false), { code: "config_invalid" });
});
