import assert from "node:assert/strict";
import { type ChannelMessage, encodeChannelMessage } from "@mycnet/protocols/resume";
import { seeded } from "../../../../tests/doubles/protocols/common.ts";
import { connectionPair } from "../../../../tests/doubles/connections.ts";
import type { Wire } from "../../../../tests/doubles/network.ts";
import { TwoNetworks } from "../../../../tests/doubles/paths.ts";

for (const direction of ["both", "to b", "to a"] as const) {
  Deno.test(`a link survives a silent cut (${direction}), and returns after the recovery time`, async () => {
    const pair = await new TwoNetworks().start();
    assert.deepEqual(pair.states, ["b active", "b2 standby"]);
    assert.deepEqual(pair.b.peers.get("a")?.paths?.map((it) => it.state).sort(), [
      "active",
      "standby",
    ]);
    pair.cut("b", direction);
    await pair.traffic(6000);
    assert.deepEqual(pair.states, ["b failed", "b2 active"]);
    assert.ok(pair.longestMs < 400, `a message took ${pair.longestMs} ms`);
    pair.heal("b");
    while (pair.states[0] === "b failed") await pair.traffic(100);
    await pair.traffic(4000);
    assert.deepEqual(pair.states, ["b recovering", "b2 active"]);
    await pair.traffic(2000);
    assert.deepEqual(pair.changes, ["failover b2", "recovery b"]);
    for (const { peers } of [pair.a, pair.b]) {
      assert.equal(peers.healthMetrics().route_optimizations, 2);
      assert.equal(peers.metrics().connection_errors, 0);
    }
    await pair.checkDelivery();
    await pair.stop();
  });
}

/** Links two nodes over networks with this one-way delay, and sends nothing yet. */
async function justLinked(delayMs: number): Promise<TwoNetworks> {
  const pair = new TwoNetworks();
  pair.net.delayMs = delayMs;
  await pair.net.settled(pair.a.peers.connect("b"));
  await pair.net.host.until(() => pair.b.linked("a"));
  return pair;
}

for (const delayMs of [1, 15]) {
  Deno.test(`a link survives a cut at any time after its first traffic (${delayMs} ms delay)`, async () => {
    const late: number[] = [];
    for (let cutAtMs = 20; cutAtMs <= 600; cutAtMs += 20) {
      const pair = await justLinked(delayMs);
      await pair.traffic(cutAtMs);
      pair.cut("b");
      await pair.traffic(1400);
      if (pair.states.join() === "b failed,b2 active") await pair.checkDelivery();
      else late.push(cutAtMs);
      await pair.stop();
    }
    assert.deepEqual(late, [], "the cuts at these times caused no failover");
  });
}

Deno.test("a single message that is lost in a cut arrives over the other network", async () => {
  for (const quietMs of [0, 3000, 60_000]) {
    const pair = await justLinked(1);
    await pair.net.host.advance(quietMs);
    pair.cut("b");
    await pair.traffic(20);
    await pair.checkDelivery(/link down|refused/);
    assert.deepEqual(pair.changes, ["failover b2"], `after ${quietMs} ms without traffic`);
    await pair.stop();
  }
});

Deno.test("a standby that cannot take over a link says why", async () => {
  const pair = await justLinked(1);
  pair.cut("b");
  await pair.traffic(20, 30_000);
  await pair.net.host.advance(2000);
  const standby = pair.paths.find(({ state }) => state === "standby");
  assert.equal(standby?.reason, "a link failed to move here: the missing bytes are not buffered");
  await pair.stop();
});

Deno.test("random cuts and resets lose, repeat and reorder nothing", async () => {
  for (let seed = 1; seed <= 12; seed++) {
    const random = seeded(seed);
    const pick = <T>(...of: T[]): T => of[Math.floor(random() * of.length)]!;
    const strategy = pick("latency", "round_robin", "load", "operation");
    const settings = { strategy, recoveryTime: 100, bufferBytes: 65_536 };
    const pair = await new TwoNetworks(settings, {}, seed).start();
    for (let round = 0; round < 4; round++) {
      const network = pick("b", "b2");
      if (random() < 0.3) { for (const { dialer } of pair.wires(network)) dialer.cut(); }
      else pair.cut(network, pick("both", "to a", "to b"));
      await pair.traffic(random() * 1200, pick(16, 30_000));
      pair.heal(network);
      do await pair.traffic(1000); while (pair.paths.some(({ state }) => state === "failed"));
    }
    await pair.checkDelivery();
    await pair.stop();
  }
});

Deno.test("a peer that is silent on all paths causes no route change", async () => {
  const pair = await new TwoNetworks().start();
  for (const network of ["b", "b2"]) pair.cut(network);
  await pair.traffic(1200);
  pair.heal("b2");
  await pair.traffic(60);
  pair.heal("b");
  await pair.traffic(2000);
  assert.deepEqual(pair.changes, []);
  await pair.checkDelivery();
  await pair.stop();
});

Deno.test("a link ends at once when all its peer's connections are reset", async () => {
  const pair = await new TwoNetworks().start();
  pair.net.listeners.clear();
  for (const { dialer } of pair.net.open) dialer.cut();
  await pair.net.host.advance(5);
  assert.ok(!pair.a.linked("b") && !pair.b.linked("a"));
  await pair.stop();
});

Deno.test("a link that one end destroys is not resumed", async () => {
  for (const [at, other] of [["a", "b"], ["b", "a"]] as const) {
    const pair = await new TwoNetworks().start();
    void pair[at].link(other)!.destroy("for the test");
    await pair.net.host.advance(20);
    assert.equal(pair[other].linked(at), false);
    await pair.stop();
  }
});

Deno.test("standby connections exist only while there is traffic", async () => {
  const pair = new TwoNetworks();
  await pair.net.settled(pair.a.peers.connect("b"));
  await pair.traffic(20);
  await pair.net.host.advance(20_000);
  assert.equal(pair.net.dials.length, 1);
  for (let round = 0; round < 2; round++) {
    await pair.traffic(5000);
    assert.equal(pair.net.open.length, 3);
    await pair.net.host.advance(35_000);
    assert.equal(pair.net.open.length, 1);
    assert.equal(pair.a.peers.get("b")?.paths, undefined);
  }
  await pair.checkDelivery();
  await pair.stop();
});

Deno.test("one network, or a peer without multi-homing, costs no dial", async () => {
  const addresses = ["memory://b", "memory://b2"];
  for (const paths of [{}, { addresses, enabled: false }]) {
    const pair = await new TwoNetworks({}, { config: { paths } }).start();
    assert.equal(pair.net.dials.length, 1);
    await pair.checkDelivery();
    await pair.stop();
  }
});

Deno.test("an address that leads nowhere is tried rarely, and is no error", async () => {
  const pair = new TwoNetworks();
  pair.net.listeners.delete("b2");
  await pair.start();
  await pair.traffic(60_000);
  assert.ok(pair.net.dials.length <= 6, `${pair.net.dials.length} dials`);
  assert.equal(pair.net.open.length, 1);
  assert.equal(pair.a.peers.metrics().connection_errors, 0);
  assert.deepEqual(pair.paths, []);
  await pair.stop();
});

Deno.test("a path needs the link's peer key, and the consent of the authenticators", async () => {
  const refusing = { id: "second", refuse: () => admitted++ === 0 ? undefined : "only once" };
  let admitted = 0;
  const judged = await new TwoNetworks({}, { authenticators: [refusing] }).start();
  assert.ok(admitted > 1);
  assert.deepEqual(judged.paths, []);
  await judged.stop();
  for (const rekeyed of ["nobody", "a", "b"]) {
    const pair = new TwoNetworks();
    pair.net.authenticate = (name) => {
      const id = name[0]!;
      const key = id === rekeyed && pair.net.wires.length > 0 ? "other" : id;
      const principal = { cluster: "test", type: "sclerotia", id } as const;
      const path = [{ id, type: "sclerotia", key, removals: 0 } as const];
      return { kind: "verified", principal, expiresAt: Infinity, path };
    };
    await pair.start();
    assert.equal(pair.paths.length, rekeyed === "nobody" ? 2 : 0);
    await pair.checkDelivery();
    await pair.stop();
  }
});

Deno.test("an unknown token or a malformed message affects no link", async () => {
  const pair = await new TwoNetworks().start();
  const messages = [
    { type: "join", token: "0".repeat(32), ackBytes: 1 },
    { type: "join", token: 7 },
    { type: "probe", id: 1 },
  ];
  for (const message of messages) {
    const { dialer, acceptor } = connectionPair(pair.net.host);
    let heard = "";
    dialer.open({ data: (it) => void (heard += new TextDecoder().decode(it)), closed: () => {} });
    pair.b.peers.accept(acceptor);
    dialer.write(encodeChannelMessage(message as ChannelMessage), () => {});
    await pair.traffic(100);
    assert.ok(acceptor.ended && !heard.includes('"joined"'));
  }
  await pair.checkDelivery();
  await pair.stop();
});

Deno.test("a writer waits at the buffer limit, and acknowledgements by volume keep it going", async () => {
  const pair = await new TwoNetworks({ bufferBytes: 65_536 }).start();
  const link = pair.a.link("b")!;
  const before = link.counters.bytesSent;
  await pair.traffic(1000, 60_000);
  assert.ok(link.counters.bytesSent - before > 2_500_000);
  // Only the link's own connection still works, so that no acknowledgement arrives.
  for (const { dialer } of pair.net.open.slice(1)) dialer.pause();
  const stalled = link.counters.bytesSent;
  await pair.traffic(800, 60_000);
  assert.ok(link.counters.bytesSent - stalled < 200_000);
  await pair.traffic(3000);
  await pair.checkDelivery();
  for (const { dialer } of pair.net.wires) dialer.resume();
  await pair.stop();
});

Deno.test("each strategy gives calls and bulk transfers its own paths", async () => {
  const expected = {
    latency: { spread: ["b"], bulk: "b" },
    round_robin: { spread: ["b", "b2"], bulk: "b2" },
    operation: { spread: ["b"], bulk: "b2" },
  };
  for (const [strategy, { spread, bulk }] of Object.entries(expected)) {
    const pair = await new TwoNetworks({ strategy }).start();
    const link = await pair.net.settled(pair.a.peers.connect("b", { use: "bulk" }));
    await pair.traffic(3000);
    const used = [1, 2, 3, 4].map(() => pair.a.link("b", "spread")!.info.remoteAddress);
    assert.deepEqual([...new Set(used)].sort(), spread, strategy);
    assert.equal(link.info.remoteAddress, bulk, strategy);
    assert.deepEqual(pair.changes, []);
    await pair.checkDelivery();
    await pair.stop();
  }
});

Deno.test("the load strategy sends calls over the path with less work", async () => {
  const pair = await new TwoNetworks({ strategy: "load" }).start();
  await pair.traffic(3000);
  const first = pair.a.link("b", "spread")!;
  first.send(0x03fe, {}, new Uint8Array(500));
  assert.notEqual(pair.a.link("b", "spread")!.info.remoteAddress, first.info.remoteAddress);
  await pair.stop();
});

Deno.test("the optimiser moves a link to a clearly faster network", async () => {
  const pair = new TwoNetworks({
    lossInterval: "2s",
    latencyInterval: "1s",
    optimizeInterval: "3s",
  });
  const { dials } = pair.net;
  Object.defineProperty(pair.net, "delayMs", {
    get: () => dials.at(-1)?.address === "b2" ? 1 : 10,
  });
  await pair.start();
  await pair.traffic(20_000);
  assert.deepEqual(pair.changes, ["optimization b2"]);
  assert.match(pair.paths[1]!.reason, /expected to take .* on the previous path/);
  await pair.checkDelivery();
  await pair.stop();
});

Deno.test("a link in the other direction is protected at once, and for as long as the first", async () => {
  for (const quietMs of [300, 20_000]) {
    const pair = await new TwoNetworks({ idleTimeout: "5s" }, {}, 1, true).start();
    const link = await pair.net.settled(pair.b.peers.connect("a", { use: "bulk" }));
    assert.equal(link.info.direction, "dialled");
    await pair.traffic(quietMs);
    for (const network of ["a", "b"]) pair.cut(network);
    await pair.traffic(1500);
    assert.equal(link.info.remoteAddress, "a2", `after ${quietMs} ms`);
    await pair.checkDelivery();
    for (const network of ["a", "b"]) pair.heal(network);
    await pair.net.host.advance(15_000);
    assert.equal(pair.net.open.length, pair.a.peers.get("b")!.links.length, "standbys are left");
    await pair.stop();
  }
});

Deno.test("a link resumes after the second network has failed in the middle of a failover", async () => {
  for (let gapMs = 200; gapMs <= 280; gapMs += 20) {
    const pair = await new TwoNetworks().start();
    pair.cut("b");
    await pair.traffic(gapMs);
    pair.cut("b2");
    await pair.traffic(7000);
    pair.heal("b2");
    await pair.traffic(6000);
    assert.deepEqual(pair.states, ["b failed", "b2 active"], `cuts ${gapMs} ms apart`);
    await pair.checkDelivery(/link down|refused/);
    await pair.stop();
  }
});

Deno.test("the acceptor dials a new link on a network that still answers", async () => {
  for (const cutMs of [1000, 20_000]) {
    const pair = await new TwoNetworks({}, {}, 1, true).start();
    // The fake network names the dialler's end `a:port` on every path.
    for (const { acceptor } of pair.wires("b2")) Object.assign(acceptor, { remoteAddress: "a2" });
    const { listeners } = pair.net;
    const accept = listeners.get("b2")!;
    listeners.set("b2", (it) => accept(Object.assign(it, { remoteAddress: "a2" })));
    for (const network of ["a", "b"]) pair.cut(network);
    await pair.traffic(cutMs);
    await pair.net.settled(pair.b.peers.connect("a", { use: "bulk" }));
    const dials = pair.net.dials.filter(({ address }) => address.startsWith("a"));
    assert.equal(dials[0]?.address, "a2");
    await pair.stop();
  }
});

for (const direction of ["both", "to b", "to a"] as const) {
  Deno.test(`a link whose own connection is silent (${direction}) moves to a standby`, async () => {
    const pair = await new TwoNetworks().start();
    const { dialer, acceptor } = pair.wires("b")[0]!;
    if (direction !== "to a") acceptor.pause();
    if (direction !== "to b") dialer.pause();
    await pair.traffic(8000);
    assert.deepEqual(pair.changes, ["failover b2", "recovery b"]);
    assert.ok(pair.longestMs < 1500, `a message took ${pair.longestMs} ms`);
    await pair.checkDelivery();
    await pair.stop();
  });
}

Deno.test("a stalled link takes the standby of its own path if no other path works", async () => {
  const pair = await new TwoNetworks().start();
  pair.cut("b2");
  await pair.traffic(1000);
  pair.wires("b")[0]!.acceptor.pause();
  await pair.traffic(2000);
  assert.deepEqual(pair.changes, ["failover b"]);
  await pair.checkDelivery();
  await pair.stop();
});

for (const direction of ["to b", "to a"] as const) {
  Deno.test(`a path that drops large packets ${direction} gets no link back until that ends`, async () => {
    const pair = await new TwoNetworks().start();
    let maxBytes = 1000;
    const dropLargeWrites = ({ dialer, acceptor }: Wire): void => {
      const sender = direction === "to b" ? dialer : acceptor;
      const receiver = direction === "to b" ? acceptor : dialer;
      const write = sender.write.bind(sender);
      sender.write = (bytes, written) => {
        if (bytes.length > maxBytes) receiver.pause();
        write(bytes, written);
      };
    };
    pair.wires("b").forEach(dropLargeWrites);
    const { wires } = pair.net;
    const push = wires.push.bind(wires);
    wires.push = (wire) => {
      if (wire.to === "b") dropLargeWrites(wire);
      return push(wire);
    };
    await pair.traffic(20_000, 3000);
    assert.deepEqual(pair.changes, ["failover b2"]);
    assert.match(pair.paths[0]!.reason, /stalled/);
    maxBytes = Infinity;
    await pair.traffic(12_000, 3000);
    assert.deepEqual(pair.changes, ["failover b2", "recovery b"]);
    await pair.checkDelivery();
    await pair.stop();
  });
}

Deno.test("a link does not move while its peer works off a backlog of input", async () => {
  const pair = await new TwoNetworks().start();
  const { connection } = pair.b.link("a")!;
  for (let round = 0; round < 3; round++) {
    connection.pause();
    await pair.traffic(1500);
    connection.resume();
    await pair.traffic(100);
  }
  assert.deepEqual(pair.changes, []);
  await pair.checkDelivery(/link down|refused/);
  await pair.stop();
});
