// Uses one plugin of each kind in a cluster. plugins_test.ts copies it into a project that has them.
import assert from "node:assert/strict";
import { setTimeout as sleep } from "node:timers/promises";
import { createNode, defineService } from "@mycnet/runtime";
import { z } from "zod";

const who = defineService("who", {
  version: 1,
  methods: { id: { input: z.void(), output: z.string(), idempotent: true } },
});
const timeout = "60s";
const transport = { use: "npm:my-transport" };

await using nodes = new AsyncDisposableStack();
const start = async (id: string, plugins = {}) =>
  nodes.use(await createNode({ node: { id }, plugins }));
const full = [];
for (const id of "abc") {
  full.push(
    await start(id, { "my-transport": { ...transport, config: { bindAddress: "127.0.0.1:0" } } }),
  );
  full.at(-1).serve(who, { id: () => id });
}

// The nodes have no seeds, so discovery has linked them.
const region = await full[0].memory("counter", {
  bytes: 1 << 20,
  requireBackup: true,
  wait: timeout,
});
region.bytes[70_000] = 7;
const { backup } = await region.commit();
await region[Symbol.asyncDispose]();
const moved = await full.find((it) => it.id === backup).memory("counter", {
  bytes: 1 << 20,
  wait: timeout,
});
assert.equal(moved.bytes[70_000], 7);
await moved[Symbol.asyncDispose]();

const offline = {
  "tls": false,
  "my-discovery": false,
  "replication": false,
  "memory-exchange": false,
};
const seeds = full[0].addresses.filter((it) => it.startsWith("ws://"));
const client = await start("client", {
  ...offline,
  "my-transport": transport,
  "static": { seeds },
});
for (const seen = new Set(); seen.size < 3;) {
  seen.add(await client.client(who).id(undefined, { timeout }));
}
const links = client.members().flatMap((it) => it.links);
assert.deepEqual(new Set(links.map((it) => it.transport)), new Set(["my-transport"]));

const prices = (node) => node.store("prices", z.int(), { tier: "latent" });
const island = await start("island", { ...offline, "my-transport": false });
await prices(full[0]).set("tea", 3);
while (await prices(island).get("tea") === undefined) await sleep(50);
console.log("All five kinds work.");
