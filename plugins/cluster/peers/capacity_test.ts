import assert from "node:assert/strict";
import { FakeNet, FakeNode, type FakeNodeOptions } from "../../../tests/doubles/network.ts";

const fullNode: FakeNodeOptions = { type: "sclerotia" };
const shardHost: FakeNodeOptions = { type: "rhizomorph", hostsData: true };

/** Links `count` new nodes to `a`. */
async function crowd(net: FakeNet, count: number, options: FakeNodeOptions): Promise<FakeNode[]> {
  const nodes = Array.from({ length: count }, (_, i) => new FakeNode(net, `crowd-${i}`, options));
  for (const node of nodes) await net.settled(node.peers.connect("memory://a"));
  await net.host.advance(10);
  return nodes;
}

async function stop(net: FakeNet, ...nodes: FakeNode[]): Promise<void> {
  for (const node of nodes) await node.stop();
  await net.host.advance(1000);
  net.checkNothingLeft();
}

for (const type of ["hyphae", "rhizomorph"] as const) {
  Deno.test(`full nodes and hosts of shards displace a crowd of type ${type}`, async () => {
    for (const own of [fullNode, shardHost]) {
      const net = new FakeNet();
      const a = new FakeNode(net, "a", { ...own, maxConnections: 3, config: { maxPeers: 3 } });
      const others = await crowd(net, 3, { type });
      const b = new FakeNode(net, "b", fullNode);
      const c = new FakeNode(net, "c", shardHost);
      await net.settled(b.peers.connect("memory://a"));
      await net.settled(a.peers.connect("memory://c"));
      await net.host.advance(100);
      assert.deepEqual(a.peers.links().map(({ peer }) => peer.id).sort(), ["b", "c", "crowd-0"]);
      await stop(net, a, b, c, ...others);
    }
  });
}

Deno.test("full nodes link beyond the limit, and a client cannot claim to host shards", async () => {
  const net = new FakeNet();
  const a = new FakeNode(net, "a", { maxConnections: 2 });
  const others = await crowd(net, 3, fullNode);
  assert.equal(a.peers.links().length, 3);
  const client = new FakeNode(net, "client", { type: "hyphae", hostsData: true });
  await assert.rejects(net.settled(client.peers.connect("memory://a")), /maxConnections/);
  await stop(net, a, client, ...others);
});

Deno.test("health warns before the limit on links is reached, and recovers", async () => {
  const net = new FakeNet();
  const a = new FakeNode(net, "a", { maxConnections: 10 });
  const [first, ...others] = await crowd(net, 9, { type: "hyphae" });
  assert.equal(a.peers.health().status, "degraded");
  assert.match(a.peers.health().reason!, /9 of 10 links.*node\.maxConnections/);
  await first!.stop();
  await net.host.advance(100);
  assert.equal(a.peers.health().status, "healthy");
  await stop(net, a, ...others);
});

Deno.test("replaced links leave room for a new one, and only the newest drain for ever", async () => {
  const net = new FakeNet();
  const a = new FakeNode(net, "a", { config: { drainTimeout: "1s" } });
  const b = new FakeNode(net, "b", { config: { drainTimeout: "1s" } });
  const neverAnswered = 0x03ff;
  const ignore = () => {};
  const handlers = {
    item: ignore,
    end: ignore,
    writable: ignore,
    response: ignore,
    failure: ignore,
    closed: ignore,
  };
  a.peers.handle(neverAnswered, { request: () => handlers });
  for (let round = 0; round < 40; round++) {
    await net.settled(b.peers.connect("memory://a"));
    const link = b.link("a")!;
    link.open(neverAnswered, {}, new Uint8Array(0), false, handlers);
    await net.host.advance(100);
    void link.goodbye("recycled", "its profile has changed", false);
    await net.host.advance(2000);
  }
  assert.equal(a.peers.get("b")!.links.length, 16);
  await stop(net, a, b);
});

Deno.test("a full node's further links displace no client, and are the first to go", async () => {
  for (const clients of [4, 1]) {
    const net = new FakeNet();
    const a = new FakeNode(net, "a", { maxConnections: 5 });
    const others = await crowd(net, clients, { type: "hyphae" });
    const b = new FakeNode(net, "b", { config: { pool: { warm: 4 } } });
    await net.settled(b.peers.connect("memory://a"));
    await net.host.advance(5000);
    assert.equal(a.peers.get("b")!.links.length, 5 - clients);
    const c = new FakeNode(net, "c", fullNode);
    await net.settled(c.peers.connect("memory://a"));
    await net.host.advance(5000);
    assert.ok(a.linked("b") && a.linked("c"));
    assert.equal(others.filter((it) => it.linked("a")).length, Math.min(3, clients));
    await stop(net, a, b, c, ...others);
  }
});
