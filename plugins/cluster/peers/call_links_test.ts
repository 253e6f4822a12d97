import assert from "node:assert/strict";
import { noFields } from "@mycnet/protocols/frame";
import type { PeerLink } from "../../../core/contracts/peers.ts";
import type { Transport } from "../../../core/contracts/transport.ts";
import { FakeNet, FakeNode, type FakeNodeOptions } from "../../../tests/doubles/network.ts";
import { spreadCall } from "../../shared/network/spreading_link.ts";

const type = 0x03ff;
const empty = new Uint8Array();
const ignored = { item() {}, end() {}, writable() {}, response() {}, failure() {}, closed() {} };

/** Two nodes with one link, dialled by `a`, which does not listen. */
async function linked(ofA: FakeNodeOptions = {}, ofB: FakeNodeOptions = {}, scheme = "quic") {
  const net = new class extends FakeNet {
    override transport(node: string, address: string | undefined): Transport {
      const addresses = address === undefined ? [] : [`${scheme}://${address}`];
      return { ...super.transport(node, address), scheme, addresses };
    }
  }();
  const a = new FakeNode(net, "a", { address: null, ...ofA });
  const b = new FakeNode(net, "b", { address: "10.0.0.2:7000", ...ofB });
  for (const { peers } of [a, b]) peers.handle(type, { request: (it) => void it.respond(empty) });
  const first = await net.settled(a.peers.connect(b.peers.addresses[0]));
  await net.host.until(() => b.linked("a"));
  /** Makes concurrent calls, and resolves with the links that they took. */
  const burst = (size: number, from: FakeNode = a): Promise<PeerLink[]> =>
    Promise.all(
      Array.from({ length: size }, () => call(from.link(from === a ? "b" : "a", "spread")!)),
    );
  /** Repeats bursts for two seconds, and returns the number of links that the last one took. */
  const load = async (size: number = 64, from: FakeNode = a): Promise<number> => {
    for (let i = 0; i < 100; i++) await Promise.all([burst(size, from), net.host.advance(20)]);
    return new Set(await net.settled(burst(size, from))).size;
  };
  return {
    ...{ net, a, b, first, burst, load },
    async [Symbol.asyncDispose]() {
      for (const node of [a, b]) await node.stop();
      await net.host.advance(50);
      net.checkNothingLeft();
    },
  };
}

function call(given: PeerLink): Promise<PeerLink> {
  const link = spreadCall(given);
  return new Promise((resolve, reject) => {
    const handlers = { ...ignored, failure: reject, closed: reject };
    link.open(type, noFields, empty, false, { ...handlers, response: () => resolve(link) });
  });
}

for (const caller of ["a", "b"] as const) {
  Deno.test(`concurrent calls of ${caller} get call links, which close when idle`, async () => {
    await using t = await linked();
    await t.load(4, t[caller]);
    assert.equal(t.net.open.length, 1);
    assert.equal(await t.load(64, t[caller]), 3);
    assert.equal(await t.load(4, t[caller]), 1);
    await t.net.host.advance(60_000);
    assert.equal(t.net.open.length, 1);
    assert.equal(t.a.link("b"), t.first);
  });
}

Deno.test("call links need QUIC, and stay within the limits of both nodes", async () => {
  const limit = (linksPerPeer: number) => ({ config: { linksPerPeer } });
  const cases: [Parameters<typeof linked>, number][] = [
    [[{}, {}, "tls"], 1],
    [[limit(2), {}], 1],
    [[{}, limit(1)], 1],
    [[{}, limit(3)], 2],
    [[limit(64), limit(64)], 8],
    [[{ maxConnections: 2 }], 2],
    [[{ config: { paths: { strategy: "operation" } } }], 1],
  ];
  for (const [options, links] of cases) {
    await using t = await linked(...options);
    assert.deepEqual([await t.load(), t.net.dials.length], [links, links], JSON.stringify(options));
  }
});

Deno.test("an acceptor keeps its last links for other nodes", async () => {
  const config = { linksPerPeer: 9 };
  await using t = await linked({ config }, { config, maxConnections: 5 });
  assert.equal(await t.load(), 3);
});

Deno.test("a failed dial of a call link is repeated only after a pause", async () => {
  await using t = await linked();
  t.net.listeners.clear();
  await t.load();
  assert.equal(t.net.dials.length, 2);
  await t.net.host.advance(10_000);
  await t.load();
  assert.equal(t.net.dials.length, 3);
});

Deno.test("other traffic takes a call link only at the stream limit", async () => {
  await using t = await linked({}, { config: { link: { maxStreams: 1 } } });
  await t.load();
  const calls = t.burst(8);
  for (const use of ["ordered", "spread", "stream"] as const) {
    assert.equal(t.a.link("b", use), t.first);
  }
  t.first.open(type, noFields, empty, true, ignored);
  assert.ok(t.a.link("b", "stream")!.isCallLink);
  await t.net.settled(calls);
});

Deno.test("a byte stream gets a link that calls do not use", async () => {
  await using t = await linked();
  await t.load();
  const bulk = await t.net.settled(t.a.peers.connect("b", { use: "bulk" }));
  assert.equal(t.a.link("b", "bulk"), bulk);
  assert.ok(!(await t.net.settled(t.burst(64))).includes(bulk));
});

Deno.test("messages never overtake a stalled link on a call link", async () => {
  await using t = await linked();
  await t.load();
  const { dialer } = t.net.wires[0];
  dialer.pause();
  await t.net.host.until(() => !t.first.usable);
  assert.deepEqual([t.a.link("b"), t.a.link("b", "spread")], [undefined, undefined]);
  assert.equal(t.a.peers.get("b")!.health, "unhealthy");
  await t.net.host.until(() => t.net.open.length === 1);
  dialer.resume();
  await t.net.host.until(() => t.a.linked("b"));
  assert.equal(t.a.link("b"), t.first);
});

Deno.test("calls on the call links of a silent connection fail", async () => {
  await using t = await linked();
  await t.load();
  for (const { dialer, acceptor } of t.net.wires) for (const it of [dialer, acceptor]) it.pause();
  assert.equal((await t.net.fails(t.burst(64))).code, "link_lost");
  await t.net.host.advance(5000);
  assert.deepEqual(t.a.peers.get("b")!.links, []);
});

Deno.test("a node that leaves finishes the calls on its call links", async () => {
  await using t = await linked();
  await t.load();
  await Promise.all([t.burst(64), t.a.stop("leaving")]);
  assert.deepEqual(t.b.events.filter((it) => it.startsWith("peer down")), ["peer down a left"]);
});

Deno.test("a peer whose connection breaks is dead, whichever link ends first", async () => {
  for (const order of [[0, 1, 2], [2, 1, 0]]) {
    await using t = await linked();
    await t.load();
    for (const at of order) t.net.wires[at].dialer.cut();
    await t.net.host.advance(50);
    assert.equal(t.a.peers.get("b")!.state, "dead");
  }
});

Deno.test("old links are replaced without a gap beside call links", async () => {
  await using t = await linked({ config: { pool: { maxAge: "3s" } } });
  for (let i = 0; i < 5; i++) await t.load();
  assert.notEqual(t.a.link("b"), t.first);
  assert.ok(![...t.a.events, ...t.b.events].some((it) => it.startsWith("peer down")));
});
