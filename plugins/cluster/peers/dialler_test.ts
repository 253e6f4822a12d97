import assert from "node:assert/strict";
import { FakeNet, FakeNode } from "../../../tests/doubles/network.ts";

/** A net in which `name` leads to these places, and nodes that listen at some of them. */
function behindName(places: readonly string[], nodes: Readonly<Record<string, string>>) {
  const net = new FakeNet();
  net.names.set("name", places);
  const made = Object.entries(nodes).map(([id, address]) => new FakeNode(net, id, { address }));
  return { net, nodes: made };
}

async function finish(net: FakeNet, nodes: readonly FakeNode[]): Promise<void> {
  for (const node of nodes) await node.stop();
  net.checkNothingLeft();
}

Deno.test("every place behind a name is tried, this node's own among them, and the name is resolved anew each time", async () => {
  const { net, nodes } = behindName(["10.0.0.1", "10.0.0.9", "10.0.0.2"], {
    a: "10.0.0.1",
    b: "10.0.0.2",
    c: "10.0.0.3",
  });
  const [a] = nodes;
  const link = await net.settled(a.peers.connect("memory://name"));
  assert.equal(link.peer.id, "b");
  assert.deepEqual(net.dials.map(({ address }) => address), ["10.0.0.1", "10.0.0.9", "10.0.0.2"]);
  net.names.set("name", ["10.0.0.3"]);
  await net.settled(a.peers.disconnect("b", "for the test"));
  assert.equal((await net.settled(a.peers.connect("memory://name"))).peer.id, "c");
  await finish(net, nodes);
});

Deno.test("an address that swallows what is sent costs a second, and not its whole time limit", async () => {
  const net = new FakeNet();
  const nodes = [new FakeNode(net, "a"), new FakeNode(net, "b")];
  net.silent.add("old");
  nodes[0].peers.learn({
    addresses: ["memory://old", "memory://b"],
    id: "b",
    source: "test",
    keep: false,
  });
  const beganMs = net.host.now();
  await net.settled(nodes[0].peers.connect("b"));
  assert(net.host.now() - beganMs < 1100, `${net.host.now() - beganMs} ms`);
  await net.host.advance(5000);
  await finish(net, nodes);
});

Deno.test("nodes behind the name of a seed are found though another one there is linked already", async () => {
  const places = ["10.0.0.1", "10.0.0.2", "10.0.0.3", "10.0.0.4"];
  const { net, nodes } = behindName(
    places,
    Object.fromEntries(places.map((it, at) => [`n${at}`, it])),
  );
  // Two pairs, each of which is content with itself.
  await net.settled(nodes[0].peers.connect("memory://10.0.0.2"));
  await net.settled(nodes[2].peers.connect("memory://10.0.0.4"));
  nodes[0].keep("name");
  await net.host.advance(1000);
  assert(!nodes[0].linked("n2") && !nodes[0].linked("n3"));
  await net.host.advance(61_000);
  assert(nodes[0].linked("n2") || nodes[0].linked("n3"));
  await finish(net, nodes);
});
