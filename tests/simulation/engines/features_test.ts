// The example of plugins/data/shards/README.md, and what registration refuses.
import assert from "node:assert/strict";
import { backups } from "../../../plugin.ts";
import { shards } from "../../../plugins/data/shards/contract.ts";
import { scenario } from "../harness.ts";
import { Cluster, hostOrders, once, order, queueOf } from "../queues/fixture.ts";

const readme = new URL("../../../plugins/data/shards/README.md", import.meta.url);
const folder = new URL("../write_counts/", readme);
const source = /```ts[^\n]*\n(.*?)```/s.exec(await Deno.readTextFile(readme))![1]
  .replaceAll(/from "([^"]+)"/g, (_, path) => {
    return `from "${path.startsWith(".") ? new URL(path, folder) : import.meta.resolve(path)}"`;
  });
const example = await import(`data:application/typescript,${encodeURIComponent(source)}`);

scenario(
  "the README's feature counts writes across a failover, and starts again after a restore",
  once,
  async (sim) => {
    const plugins = { "write-counts": { use: example.default } };
    const cluster = await Cluster.start(sim, "abc", (it) => hostOrders(it, queueOf()), plugins);
    const place = (key: string) => cluster.node.session(order, key).place({}, { timeout: "120s" });
    for (const key of "abcd") await place(key);
    cluster.hosts[1].crash();
    for (const key of "abcd") await place(key);
    const count = cluster.node.get(example.writeCounts);
    assert.equal(await count("order"), 8);
    await assert.rejects(count("mycnet.queues"), /holds the runtime's own rows/);

    const file = await Array.fromAsync(cluster.node.get(backups).take());
    await cluster.node.get(backups).restore(() => file, { overwrite: true });
    await place("a");
    assert.equal(await count("order"), 1);
  },
);

scenario("a feature cannot take another's rows or requests", once, async (sim) => {
  const { node } = await Cluster.start(sim, "a");
  const { features } = await node.get(shards).hosting.get();
  const register = (parts) => features.register({ name: "toy", host: () => undefined, ...parts });
  assert.throws(() => register({ rowPrefix: "h2" }), /"h2", which overlaps "h"/);
  assert.throws(() => register({ rowPrefix: "l" }), /overlaps "loss"/);
  assert.throws(() => register({ handlers: { page() {} } }), /the request "page"/);
  assert.throws(() => register({ rules: { tyo: {} } }), /a rule for "tyo"/);
  register({ rowPrefix: "w", handlers: { toy() {} } })[Symbol.dispose]();
  register({ rowPrefix: "w", handlers: { toy() {} } });
});
