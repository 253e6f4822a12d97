import assert from "node:assert/strict";
import { join } from "node:path";
import { createNode } from "../../../mod.ts";
import { catalog } from "../../../plugins/catalog/mod.ts";
import { DisabledPlugins } from "./disabled_plugins.ts";

Deno.test("false for an unknown plugin gets one warning with its remedy", () => {
  const remedies: unknown[] = [];
  const disabled = new DisabledPlugins(catalog, { warn: (_, it) => remedies.push(it?.remedy) });
  disabled.check({ plugins: { lan: { use: "tcp" } } });
  const names = ["suspects", "queues", "promethues", "nothing-alike", "quic", "lan"];
  const plugins = Object.fromEntries(names.map((it) => [it, false]));
  disabled.check({ plugins });
  disabled.check({ plugins });
  assert.deepEqual(remedies, [
    'Did you mean "mycnet.suspects"?',
    'Did you mean "mycnet.queues"?',
    'Did you mean "prometheus"?',
    "Remove the entry, or correct it: `mycnet schema` lists the names.",
  ]);
});

Deno.test("false for a built-in plugin's short name is not called unknown", () => {
  const messages: string[] = [];
  const disabled = new DisabledPlugins(catalog, { warn: (it) => messages.push(it) });
  disabled.check({ plugins: { queues: false, promethues: false } });
  assert.deepEqual(messages, [
    'Ignoring false for a plugin whose name lacks "mycnet."',
    "Ignoring false for an unknown plugin",
  ]);
});

Deno.test("a node starts with the warning, and has none for an instance of its file", async () => {
  const folder = await Deno.makeTempDir();
  try {
    const config = join(folder, "deno.json");
    const mycnet = {
      node: { bindAddress: false },
      plugins: { identity: { insecure: true }, tls: false, admin: false, lan: { use: "tcp" } },
    };
    await Deno.writeTextFile(config, JSON.stringify({ mycnet }));
    const keys: unknown[] = [];
    await using _node = await createNode({
      config,
      plugins: { lan: false, suspects: false },
      log: (_, message, fields) => void (/^Ignoring false/.test(message) && keys.push(fields.key)),
    });
    assert.deepEqual(keys, ["mycnet.plugins.suspects"]);
  } finally {
    await Deno.remove(folder, { recursive: true });
  }
});
