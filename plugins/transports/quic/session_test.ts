import assert from "node:assert/strict";
import { assertSameBytes, pattern } from "../../conformance/connection_ends.ts";
import { testAuthority } from "../../../tests/harness/test_ca.ts";
import { clusterTest } from "../../../tests/harness/leaks.ts";
import { UdpProxy } from "../../../tests/harness/udp_proxy.ts";
import { createHost } from "../../../core/kernel/real_host.ts";
import { assertCarries, pair, RawClient, startQuic } from "../../../tests/doubles/quic.ts";
import { maxHandshakes, maxSessionsPerPeer } from "./listener.ts";
import { maxStreams } from "./session.ts";
import { QuicStream } from "./stream.ts";

const cluster = await testAuthority(["node-a", "node-b"]);
const [ofA, ofB] = [await cluster.credentials("node-a"), await cluster.credentials("node-b")];
await cluster[Symbol.asyncDispose]();

/** A host on which no wait below ten seconds ends, so that a slow machine looks like no outage. */
function patientHost() {
  const real = createHost();
  return { after: (ms: number, run: () => void) => real.after(Math.max(ms, 10_000), run) };
}

/** Records the QUIC connections that are dialled. */
function recordConnections(): Deno.QuicConn[] & Disposable {
  const { connectQuic } = Deno;
  const made: Deno.QuicConn[] = [];
  Object.assign(Deno, {
    async connectQuic(options: Deno.ConnectQuicOptions<false>) {
      made.push(await connectQuic(options));
      return made.at(-1);
    },
  });
  return Object.assign(made, { [Symbol.dispose]: () => void Object.assign(Deno, { connectQuic }) });
}

clusterTest("quic carries a bounded number of links on one connection", async () => {
  await using a = await startQuic(ofA);
  await using b = await startQuic(ofB, { host: patientHost(), listens: false });
  using made = recordConnections();
  for (let i = 0; i < maxStreams; i++) await b.dial(a.address);
  assert.equal(made.length, 2, "one to fetch the pin, and one for all links");
  await assert.rejects(b.dial(a.address), { code: "unreachable", message: /256 links are open/ });
});

clusterTest(
  "quic closes a connection without links, and reconnects with the known pin",
  async () => {
    await using a = await startQuic(ofA);
    // The idle timer also runs during a handshake, so it is short only while the test waits for it.
    const idleTimeout = 3_600_000;
    let idleMs = idleTimeout;
    const real = createHost();
    const after = (ms: number, run: () => void) =>
      real.after(ms === idleTimeout ? idleMs : ms, run);
    await using b = await startQuic(ofB, { config: { idleTimeout }, host: { after } });
    using made = recordConnections();
    const [near] = await pair(b, a);
    idleMs = 100;
    near.connection.close();
    await Promise.all(made.map((it) => it.closed));
    idleMs = idleTimeout;
    await assertCarries(await pair(b, a));
  },
);

clusterTest("quic survives a change of the client's port and address", async () => {
  await using a = await startQuic(ofA);
  await using proxy = new UdpProxy(a.address);
  await using b = await startQuic(ofB);
  const ends = await pair(b, a, proxy.address);
  const size = 100_000;
  const other = Deno.build.os === "linux" ? "127.0.0.2" : "127.0.0.1";
  const hosts = ["127.0.0.1", other, "127.0.0.1"];
  const sent = pattern(hosts.length * size);
  for (const [i, host] of hosts.entries()) {
    await Promise.all(ends.map((it) => it.write(sent.subarray(i * size, (i + 1) * size))));
    proxy.rebind(host); // With data in flight in both directions.
    await Promise.all(ends.map((it) => it.received((i + 1) * size)));
  }
  for (const end of ends) assertSameBytes(end.bytes, sent);
  assert.deepEqual(ends.map((it) => it.closedCount), [0, 0]);
});

clusterTest("quic fails a dial when UDP becomes blocked, and its links recover", async () => {
  await using a = await startQuic(ofA);
  await using proxy = new UdpProxy(a.address);
  await using b = await startQuic(ofB);
  const ends = await pair(b, a, proxy.address);
  proxy.isBlocked = true;
  await assert.rejects(b.dial(proxy.address), {
    code: "unreachable",
    message: /no answer over UDP/,
  });
  proxy.isBlocked = false;
  await assertCarries(ends);
  const near = await b.dial(proxy.address);
  await near.write(pattern(1));
  // The abandoned dial may have arrived after all, as a connection that has ended.
  const carries = (end) => Promise.race([end.received(1).then(() => true), end.closed]);
  let far = await a.next();
  if (!await carries(far)) far = await a.next();
  await far.received(1);
  await assertCarries([near, far]);
});

clusterTest("quic reaches a peer that restarted unnoticed, and ends the old links", async () => {
  const first = await startQuic(ofA);
  await using proxy = new UdpProxy(first.address);
  await using b = await startQuic(ofB);
  const [old] = await pair(b, first, proxy.address);
  proxy.isBlocked = true;
  proxy.rebind(); // The closing packets go to a port that no longer exists.
  await first[Symbol.asyncDispose]();
  await using second = await startQuic(ofA, { config: { bindAddress: first.address } });
  proxy.isBlocked = false;
  await assertCarries(await pair(b, second, proxy.address));
  await old.closed;
  assert.ok(old.error instanceof Error);
});

clusterTest("quic closes a connection that does not authenticate in time", async () => {
  await using a = await startQuic(ofA, { config: { handshakeTimeout: "1s" } });
  await using client = new RawClient(a.address);
  assert.equal((await (await client.connect()).closed).reason, "not authenticated within 1000 ms");
});

clusterTest("quic allows one stream before authentication", async () => {
  await using a = await startQuic(ofA);
  await using client = new RawClient(a.address);
  const quic = await client.connect(await client.pin());
  await quic.createBidirectionalStream();
  await new QuicStream(await quic.createBidirectionalStream()).send();
  assert.match((await quic.closed).reason, /a second stream was opened before authentication/);
});

clusterTest("quic bounds unauthenticated connections, and still admits a member", async () => {
  await using a = await startQuic(ofA, { config: { handshakeTimeout: "5m" } });
  await using b = await startQuic(ofB);
  await using client = new RawClient(a.address);
  const closed: Promise<Deno.QuicCloseInfo>[] = [];
  for (let i = 0; i <= maxHandshakes; i++) closed.push((await client.connect()).closed);
  await Promise.race(closed).catch(() => {});
  assert.ok(a.lines.some((it) => it.fields.reason === "too many unauthenticated connections"));
  await assertCarries(await pair(b, a));
});

clusterTest("quic bounds the connections of one node", async () => {
  await using a = await startQuic(ofA);
  await using stack = new AsyncDisposableStack();
  const pairs = [];
  for (let i = 0; i <= maxSessionsPerPeer; i++) {
    pairs.push(await pair(stack.use(await startQuic(ofB, { listens: false })), a));
  }
  await pairs[0]![1].closed;
  assert.match(pairs[0]![1].error!.message, /more than 16 connections from one node/);
  await assertCarries(pairs[1]!);
});

function hasIpv6(): boolean {
  return Deno.networkInterfaces().some(({ address }) => address === "::1");
}

for (const [bind, dial] of [["[::1]", "[::1]"], ["0.0.0.0", "127.0.0.1"], ["", "[::1]"]]) {
  if (dial === "[::1]" && !hasIpv6()) continue;
  clusterTest(`quic bound to "${bind}:0" is reached at ${dial}, also after a reload`, async () => {
    await using b = await startQuic(ofB);
    let port = "0";
    for (let round = 0; round < 2; round++) {
      await using a = await startQuic(ofA, { config: { bindAddress: `${bind}:${port}` } });
      port = a.address.split(":").at(-1)!;
      const [near, far] = await pair(b, a, `${dial}:${port}`);
      assert.equal(far.connection.localAddress, `${dial}:${port}`);
      assert.equal(far.connection.remoteAddress, near.connection.localAddress);
      await assertCarries([near, far]);
    }
  });
}
