import assert from "node:assert/strict";
import { encode } from "@mycnet/protocols/codec";
import { messageTypes } from "@mycnet/protocols/frame";
import { writeChunkHead } from "@mycnet/protocols/pages";
import { memoryExchange } from "../../core/contracts/memory.ts";
import { peers } from "../../core/contracts/peers.ts";
import { createTestCluster, memoryExchangeConformance } from "../../testing.ts";
import { waitFor } from "../../tests/harness/wait.ts";
import plugin from "./exchange.ts";
import { zstd } from "./exchange/zstd.ts";

for (const config of [{ compression: "never", maxRelays: 0 }, { compression: "always" }]) {
  const test = (name, run) => Deno.test(`${name}, with ${JSON.stringify(config)}`, run);
  memoryExchangeConformance(plugin, { config, test });
}

Deno.test("a checkpoint that fails names its pages", async () => {
  await using cluster = await createTestCluster(2, {
    node: () => ({ plugins: { "memory-exchange": {} }, log() {} }),
  });
  const { signal } = new AbortController();
  using channel = await cluster.nodes[0].get(memoryExchange).connect("node-2", "id", signal);
  await assert.rejects(channel.checkpoint(1, new Uint8Array(8 * 4096), [3, 4]), /pages 3-4/);
});

Deno.test("private links are not listed; a node may dial 64 to another, a client none", async () => {
  await using cluster = await createTestCluster(3, {
    node: (index) => ({ node: { type: index === 2 ? "hyphae" : "sclerotia" }, log() {} }),
  });
  const [a, b, client] = cluster.nodes;
  const dial = (from = b) => from.get(peers).dialPrivate(a.id, a.addresses[0], 30_000);
  // A dial resolves before the other end has counted its link, so any one of the 65 may be closed.
  const dials = await Promise.allSettled([...Array(65).fill(b), client].map(dial));
  const usable = () => dials.map((it) => it.value).filter((it) => it?.usable);
  await waitFor("two links are closed", () => usable().length, (it) => it === 64);
  assert.ok(!dials[65].value?.usable && usable().every((it) => it.info.compression === undefined));
  assert.ok(a.members().every((it) => it.links.length <= 4));
});

Deno.test("a sender gets no more room at its backup by having many small memories", async () => {
  const [channels, chunks, length] = [16, 7000, 32_768];
  await using cluster = await createTestCluster(2, {
    node: () => ({ plugins: { "memory-exchange": { silenceTimeout: "5m" } }, log() {} }),
  });
  const [a, b] = cluster.nodes;
  const { promise, resolve: lost } = Promise.withResolvers<string>();
  for (let id = 0; id < channels; id++) {
    a.get(memoryExchange).accept(b.id, `${id}`, {
      bytes: new Uint8Array(4096),
      applied() {},
      lost,
    });
  }
  const link = await b.get(peers).dialPrivate(a.id, a.addresses[0], 30_000);
  const bytes = Uint8Array.of(...new Uint8Array(96), ...zstd.compress(new Uint8Array(length)));
  const head = { after: 0, count: 0, checkpoint: 0, pages: [], deltas: 0, length };
  // The first never comes.
  for (let sequence = 1; sequence <= chunks; sequence++) {
    writeChunkHead(bytes, { ...head, sequence });
    const route = `${sequence % channels}`;
    if (!link.send(messageTypes["memory.chunk"], { route }, bytes)) await link.writable();
  }
  link.send(messageTypes["memory.end"], { route: "0" }, encode("all was taken"));
  assert.match(await promise, /too many pending chunks/);
});
