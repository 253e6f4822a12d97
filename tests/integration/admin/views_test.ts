import assert from "node:assert/strict";
import { z } from "zod";
import { messenger } from "../../../core/contracts/messenger.ts";
import { peers } from "../../../core/contracts/peers.ts";
import { type ConfigView, views } from "../../../core/contracts/views.ts";
import type { Host } from "../../../core/kernel/host.ts";
import { capability, definePlugin } from "../../../plugin.ts";
import { createTestCluster } from "../../../testing.ts";
import { clusterTest } from "../../harness/leaks.ts";
import { lab, orders, seen, serveOrders, token } from "./fixture.ts";

const quiet = { log() {} };

clusterTest(
  "any node shows all, with their calls, locks and the check that one fails",
  async () => {
    await using cluster = await createTestCluster(2, { node: () => quiet });
    const [a, b] = cluster.nodes;
    const semi = await cluster.add({ ...quiet, node: { id: "semi", type: "rhizomorph" } });
    await cluster.add({ ...quiet, node: { id: "client", type: "hyphae" } });
    let isConnected = true;
    await using _serving = serveOrders(b, () => assert.ok(isConnected, "the database is away"));
    await a.client(orders).place({ item: "tea", count: 1, size: "small" });
    isConnected = false;
    await using _lock = await b.lock("stock");
    await b.store("prices", z.number()).set("tea", 3);
    for (const node of [a, semi]) {
      const { nodes } = await seen(node, ({ nodes }) =>
        nodes.filter((it) => it.own).length === 3 &&
        nodes[2].failing.some((it) => it.check === "service orders" && /away/.test(it.reason)));
      assert.deepEqual(nodes.map((it) => it.id), ["client", "node-1", "node-2", "semi"]);
      assert.equal(nodes[0].own, undefined);
      assert.equal(nodes[2].own!.methods.find((it) => it.method === "place")!.calls, 1);
    }
    const { read } = a.get(views);
    assert.partialDeepStrictEqual(await read(a.id, "locks"), {
      locks: [{ name: "stock", holder: b.id }],
    });
    assert.partialDeepStrictEqual(await read(a.id, "stores"), {
      stores: [{ name: "prices", size: 1 }],
    });
    const { views: names } = await read(b.id, "views") as { views: string[] };
    assert.ok(names.includes("coordination") && names.includes("spores"));
    for (const name of names) assert.equal(typeof await read(b.id, name), "object", name);
    await assert.rejects(read(b.id, "constructor"), { code: "not_found" });
    await assert.rejects(read("node2", "health"), { code: "unknown_peer", message: /node-2/ });
  },
);

clusterTest("/topology names two nodes that run and do not reach each other", async () => {
  await using it = await lab(1);
  const deaf = (
    id: string,
  ) => ({ ...quiet, node: { id, type: "rhizomorph", bindAddress: false } } as const);
  const left = await it.cluster.add(deaf("left"));
  await it.cluster.add(deaf("right"));
  using _hint = left.get(peers).learn({
    id: "right",
    addresses: ["memory://nowhere:1"],
    about: { type: "rhizomorph" },
    source: "test",
    keep: true,
  });
  await seen(it.cluster.nodes[0], ({ halfConnected }) => halfConnected.length > 0);
  const { reach, halfConnected } = (await it.ask("/api/v1/network/topology")).body;
  assert.deepEqual(reach.left, { reaches: ["node-1"], relayed: [], misses: ["right"] });
  assert.deepEqual(reach["node-1"].reaches, ["left", "right"]);
  assert.deepEqual(halfConnected, [{ id: "left", apart: ["right"] }, {
    id: "right",
    apart: ["left"],
  }]);
});

clusterTest("a hyphae looks into nobody, and only full nodes steer others", async () => {
  await using cluster = await createTestCluster(1, { node: () => quiet });
  const [full] = cluster.nodes;
  const semi = await cluster.add({ ...quiet, node: { id: "semi", type: "rhizomorph" } });
  const client = await cluster.add({ ...quiet, node: { id: "client", type: "hyphae" } });
  const denied = { code: "permission_denied" };
  await assert.rejects(client.get(views).read(full.id, "config"), denied);
  await assert.rejects(semi.get(views).act(full.id, { do: "drain" }, "test"), denied);
  await assert.rejects(full.get(views).read("client", "logs"), { code: "not_found" });
  for (const said of ["", "5", '{"ask":"lines","most":-1}']) {
    const asked = semi.get(messenger).request(
      full.id,
      "node.views",
      new TextEncoder().encode(said),
    );
    await assert.rejects(asked, { code: "invalid_argument" });
  }
  assert.equal(full.ready, true);
});

clusterTest(
  "a setting is changed from afar and taken back; a wrong one changes nothing",
  async () => {
    await using it = await lab(2);
    const [a, b] = it.cluster.nodes;
    const { act, read } = b.get(views);
    const set = (key: string, value?: unknown) => act(a.id, { do: "config", key, value }, "ada");
    await assert.rejects(set("node.rak", "r"), {
      message: /^the request to node "node-1" failed: /,
    });
    const key = "plugins.services.balancer";
    await set(key, "latency");
    assert.ok(a.plugins().some(({ id }) => id === "latency"));
    await assert.rejects(set("plugins.services.balancr", 1), { code: "config_invalid" });
    await assert.rejects(set("plugins.mine", { use: "npm:evil" }), { code: "permission_denied" });
    await assert.rejects(set("plugins.mine.use", "npm:evil"), { code: "permission_denied" });
    await set(key);
    const config = await read(a.id, "config") as ConfigView;
    assert.deepEqual(config.running, config.declared);
    assert.deepEqual(config.changes.map(({ at: _, ...rest }) => rest), [
      { by: "ada at node-2", key, to: "latency" },
      { by: "ada at node-2", key, from: "latency" },
    ]);
    assert.ok(!JSON.stringify(config).includes(token));
  },
);

clusterTest("the log of another node is followed, from the level that was set there", async () => {
  const written: string[] = [];
  await using it = await lab(3, {}, { log: (_, message) => void written.push(message) });
  const [a, b, c] = it.cluster.nodes;
  const { act, logs } = a.get(views);
  await act(b.id, { do: "logLevel", level: "error" }, "test");
  for (const { id } of [b, c]) await act(id, { do: "drain" }, "test");
  const told = "Received a request to drain";
  for await (const line of logs({ tail: 500, follow: new AbortController().signal })) {
    if (line.message !== told) continue;
    assert.equal(line.node, c.id);
    break;
  }
  assert.equal(written.filter((it) => it === told).length, 1);
  await seen(a, ({ nodes }) => nodes[1].state === "drained");
});

clusterTest("without gossip a node shows those too of which it has only heard", async () => {
  await using cluster = await createTestCluster(1, { node: () => quiet });
  const [hub] = cluster.nodes;
  const deaf = { type: "rhizomorph", bindAddress: false } as const;
  const left = await cluster.add({ ...quiet, node: { ...deaf, id: "left" } });
  await cluster.add({ ...quiet, node: { ...deaf, id: "right" } });
  for (const id of ["right", "gone"]) {
    left.get(peers).learn({ id, addresses: [`memory://${id}`], source: "test", keep: false });
  }
  const { nodes } = await seen(left, ({ halfConnected }) => halfConnected.length > 0);
  assert.deepEqual(nodes.map(({ id }) => id), ["left", hub.id, "right"]);
});

clusterTest("a log that is followed goes on after more than one answer holds", async () => {
  const fields = Object.fromEntries(Array.from({ length: 15 }, (_, i) => [i, "語".repeat(1000)]));
  const logger = capability<Host["log"]>("loud");
  const loud = definePlugin({
    name: "loud",
    summary: "Lends its log.",
    config: z.object({}),
    provides: logger,
    needs: {},
    setup: ({ host }) => host.log,
  });
  await using cluster = await createTestCluster(1, {
    node: () => ({ ...quiet, plugins: { loud } }),
  });
  const log = cluster.nodes[0].get(logger);
  log.error("first");
  const told: string[] = [];
  const follow = AbortSignal.timeout(30_000);
  for await (
    const { message } of cluster.nodes[0].get(views).logs({ tail: 1, level: "error", follow })
  ) {
    if (told.push(message) === 1) { for (let i = 1; i <= 400; i++) log.error(`${i}`, fields); }
    if (message === "400") break;
  }
  assert.deepEqual([told[1], told.at(-1)], ["Log lines were dropped", "400"]);
});
