import assert from "node:assert/strict";
import { z } from "zod";
import type {
  ExchangeHandlers,
  IncomingExchange,
  PeerLink,
} from "../../../core/contracts/peers.ts";
import { defineService } from "../../../service.ts";
import { clusterTest } from "../../../tests/harness/leaks.ts";
import { createTestCluster } from "../../../testing.ts";
import { FakeNet, FakeNode } from "../../../tests/doubles/network.ts";

const type = 0x7001;
const bytes = (text: string) => new TextEncoder().encode(text);
const text = (body: Uint8Array) => new TextDecoder().decode(body);

/** Notes what an exchange tells, in order. */
function listener(said: string[]): ExchangeHandlers {
  return {
    item: (body) => void said.push(`item ${body.length}`),
    end: () => void said.push("end"),
    writable: () => void said.push("writable"),
    response: (_fields, body) => void said.push(`response ${text(body)}`),
    failure: (_fields, body) => void said.push(`failure ${text(body)}`),
    closed: ({ code, message }) => void said.push(`closed ${code}: ${message}`),
  };
}

/** A node, its link to itself, and what serves one type there. */
async function withSelf(run: (own: PeerLink, node: FakeNode, net: FakeNet) => Promise<void>) {
  const net = new FakeNet();
  const node = new FakeNode(net, "a");
  await run(node.peers.link("a")!, node, net);
  await net.settled(node.stop());
  net.checkNothingLeft();
}

Deno.test("a link to oneself carries requests in order, each told of its end once", () =>
  withSelf(async (own, node, net) => {
    const said: string[] = [];
    const body = bytes("one");
    assert.equal(own.open(type, {}, body, false, listener(said)).link, own);
    await net.host.barrier();
    assert.match(said.splice(0).join(), /^closed unhandled: this node has no handler/);

    using _handling = node.peers.handle(type, {
      request(exchange, _fields, body) {
        if (text(body) === "throw") throw new Error("boom");
        exchange.respond(body);
        exchange.respond(bytes("twice"));
        return undefined;
      },
    });
    own.open(type, {}, body, false, listener(said));
    body.fill(0); // The sender's own, as with any link.
    own.open(type, {}, bytes("throw"), false, listener(said));
    own.open(type, {}, bytes("two"), false, listener(said));
    assert.deepEqual(said, [], "nobody is called back from inside a call");
    await net.host.barrier();
    assert.deepEqual(said, [
      "response one",
      "closed internal: the handler failed; see its node's log",
      "response two",
    ]);
  }));

Deno.test("items to oneself take credit until they are granted back", () =>
  withSelf(async (own, node, net) => {
    const said: string[] = [];
    const heard: string[] = [];
    let far!: IncomingExchange;
    using _handling = node.peers.handle(type, {
      request: (exchange) => (far = exchange, listener(heard)),
    });
    const near = own.open(type, {}, bytes(""), true, listener(said));
    const window = 256 * 1024;
    assert.equal(near.item(new Uint8Array(window - 1)), true);
    assert.equal(near.item(new Uint8Array(0)), false);
    assert.throws(() => near.item(new Uint8Array(1)), { code: "overloaded" });
    await net.host.barrier();
    assert.deepEqual(heard.splice(0), [`item ${window - 1}`, "item 0"]);
    far.grant(0);
    await net.host.barrier();
    assert.deepEqual(said.splice(0), ["writable"]);
    near.end();
    far.item(new Uint8Array(3));
    await net.host.barrier();
    assert.deepEqual([...heard.splice(0), ...said.splice(0)], ["end", "item 3"]);
    near.reset("cancelled", "enough");
    far.respond(bytes("late"));
    await net.host.barrier();
    assert.deepEqual([...heard, ...said], []);

    own.open(type, {}, bytes(""), true, listener(said));
    await net.host.barrier();
    await net.settled(node.stop());
    assert.match(`${heard} ${said}`, /^closed link_lost.* closed link_lost/);
    assert.throws(() => own.send(type, {}, bytes("")), { code: "unavailable" });
  }));

Deno.test("what is queued for oneself is bounded, and who waits gets room", () =>
  withSelf(async (own, node, net) => {
    let arrived = 0;
    using _handling = node.peers.handle(type, { message: () => void arrived++ });
    const body = new Uint8Array(1024 * 1024);
    assert.equal(own.send(type, {}, body), false);
    assert.equal(own.full, true);
    let sent = 1;
    assert.throws(() => {
      for (;; sent++) own.send(type, {}, body, true);
    }, { code: "overloaded" });
    await own.writable();
    assert.equal(own.full, false);
    assert.equal(arrived, sent);
    await net.host.barrier();
  }));

const echo = defineService("echo", {
  version: 1,
  methods: { back: { input: z.int(), output: z.int() } },
});

clusterTest("a node is to itself what others are to it", async () => {
  await using cluster = await createTestCluster(2);
  const [a, b] = cluster.nodes;
  const got: string[] = [];
  for (const node of [a, b]) {
    node.handle("custom.note", (it, { from, reliability, redelivered }) => {
      got.push(`${text(it)} from ${from.id}, ${reliability}${redelivered ? " again" : ""}`);
    });
    node.handle("custom.echo", (it) => it);
    node.bulk.handle("file", async (transfer) => {
      for await (const chunk of transfer.accept()) got.push(`${chunk.length} bytes`);
    });
  }
  await a.send(a.id, "custom.note", bytes("x"), { reliability: "best-effort" });
  await a.send(a.id, "custom.note", bytes("y"));
  assert.deepEqual(got.splice(0), ["x from node-1, best-effort", "y from node-1, high"]);
  await assert.rejects(a.send(a.id, "custom.nobody", bytes("")), { code: "unhandled" });
  assert.equal(text(await a.request(a.id, "custom.echo", bytes("z"))), "z");
  const good = await a.quorum("custom.echo", bytes("q"), { nodes: [a.id, b.id], need: 2 });
  assert.deepEqual(good.map(({ node }) => node).sort(), ["node-1", "node-2"]);
  await a.bulk.send(a.id, "file", () => new Blob(["abc"]).stream());
  assert.deepEqual(got.splice(0), ["3 bytes"]);

  const { promise: handled, resolve } = Promise.withResolvers<string>();
  a.handle("custom.kept", (it, { reliability, transaction }) => {
    resolve(`${text(it)} ${reliability} ${transaction(() => "once")}`);
  });
  await a.send(a.id, "custom.kept", bytes("k"), { reliability: "guaranteed" });
  assert.equal(await handled, "k guaranteed once");
});

clusterTest("a node that talks to itself without end does everything else meanwhile", async () => {
  await using cluster = await createTestCluster(1);
  const [node] = cluster.nodes;
  await using _serving = node.serve(echo, { back: (it) => it });
  const { back } = node.client(echo);
  let over = false;
  setTimeout(() => over = true);
  for (let at = 0; !over; at++) assert.equal(await back(at), at);
});
