import assert from "node:assert/strict";
import { createHost } from "../../../core/kernel/real_host.ts";
import { testAuthority } from "../../../tests/harness/test_ca.ts";
import { clusterTest } from "../../../tests/harness/leaks.ts";
import { bootstrapName, createListenerCertificate } from "./certificate.ts";
import {
  assertCarries,
  pair,
  RawClient,
  reasonOf,
  startQuic,
} from "../../../tests/doubles/quic.ts";
import { greetingAlpn, receiveGreeting, sendGreeting } from "./greeting.ts";
import { alpn, nonceOf, parseKeys, prove } from "./handshake.ts";
import { quicOptions } from "./session.ts";
import { encodeFields, QuicStream } from "./stream.ts";

const cluster = await testAuthority(["node-a", "node-b"]);
const foreign = await testAuthority(["node-a"]);
await cluster.issue([{ id: "client", type: "hyphae" }], { nodeDays: 7 });
await cluster.issue([{ id: "expired", type: "sclerotia" }], { aheadDays: -30, nodeDays: 20 });
const [ofA, ofB, ofClient, ofExpired, ofForeign] = await Promise.all([
  cluster.credentials("node-a"),
  cluster.credentials("node-b"),
  cluster.credentials("client"),
  cluster.credentials("expired"),
  foreign.credentials("node-a"),
]);
await Promise.all([cluster, foreign].map((it) => it[Symbol.asyncDispose]()));

const dayMs = 86_400_000;

clusterTest("quic names both ends by their certificates", async () => {
  await using a = await startQuic(ofA);
  await using client = await startQuic(ofClient, { listens: false });
  const names = (await pair(client, a)).map(({ connection: { authentication } }) =>
    authentication.kind === "verified" && [authentication.principal, authentication.path?.[0]?.id]
  );
  assert.deepEqual(names, [
    [{ cluster: "test", type: "sclerotia", id: "node-a" }, "node-a"],
    [{ cluster: "test", type: "hyphae", id: "client" }, "client"],
  ]);
});

clusterTest(
  "quic rejects an expired certificate in either role, and carries the refusal",
  async () => {
    await using a = await startQuic(ofA);
    await using expired = await startQuic(ofExpired);
    const [near, far] = await pair(expired, a);
    assert.match(reasonOf(far), /it has expired: valid until/);
    assert.equal(near.connection.authentication.kind, "verified");
    await assertCarries([near, far]);
    assert.match(reasonOf((await pair(a, expired))[0]), /it has expired/);
  },
);

clusterTest("quic does not show its certificate to a stranger", async () => {
  await using a = await startQuic(ofA);
  // It trusts the cluster's CA, so it would verify the listener if it got the chain.
  await using stranger = await startQuic({ ...ofForeign, authorities: ofA.authorities });
  const [near, far] = await pair(stranger, a);
  assert.match(reasonOf(far), /unknown CA/);
  assert.match(reasonOf(near), /withheld its certificate .* unknown CA/);
});

clusterTest("quic rejects a listener of another cluster", async () => {
  await using a = await startQuic(ofA);
  await using other = await startQuic({ ...ofForeign, authorities: ofA.authorities });
  assert.match(reasonOf((await pair(a, other))[0]), /^it was issued by an unknown CA/);
});

clusterTest("quic rejects a certificate without its key, in either role", async () => {
  await using a = await startQuic(ofA);
  await using keyless = await startQuic({ ...ofB, privateKey: ofClient.privateKey });
  assert.match(reasonOf((await pair(keyless, a))[1]), /signature was not made/);
  assert.match(reasonOf((await pair(a, keyless))[0]), /signature was not made/);
});

clusterTest("quic authenticates each stream with the credentials of its time", async () => {
  const real = createHost();
  const time = { passedMs: 0, jumpedMs: 0 };
  await using a = await startQuic(ofA, {
    host: {
      now: () => real.now() + time.passedMs,
      wallTime: () => real.wallTime() + time.jumpedMs,
    },
  });
  await using client = await startQuic(ofClient, { listens: false });
  const old = await pair(client, a);
  const distrust = () => old[1].connection.distrust!();
  a.renew(ofB);
  const { authentication } = (await pair(client, a))[0].connection;
  assert.equal(authentication.kind === "verified" && authentication.principal.id, "node-b");

  a.renew({ ...ofA, authorities: ofForeign.authorities });
  assert.match(distrust()!, /unknown CA/);
  a.renew(ofA);
  time.jumpedMs = 8 * dayMs;
  assert.equal(distrust(), undefined, "setting the clock cuts no link");
  time.passedMs = 8 * dayMs;
  assert.match(distrust()!, /it has expired/);
  assert.match(reasonOf((await pair(client, a))[1]), /it has expired/);

  client.renew(ofB);
  assert.equal((await pair(client, a))[1].connection.authentication.kind, "verified");
  await assertCarries(old);
});

/**
 * A listener that gives out `pin`, or its own, and passes its pinned streams to `serve`. With a
 * `seed` it sends a greeting, and answers no request for the pin.
 */
function rawListener(
  serve: (stream: QuicStream) => Promise<void>,
  { pin, seed }: { pin?: Uint8Array; seed?: Uint8Array } = {},
) {
  const endpoint = new Deno.QuicEndpoint({ hostname: "127.0.0.1" });
  const certificate = createListenerCertificate();
  const listener = endpoint.listen({
    ...quicOptions,
    ...certificate,
    alpnProtocols: [seed ? greetingAlpn : alpn],
  });
  const handle = async (incoming: Deno.QuicIncoming): Promise<void> => {
    const quic = await incoming.accept<false>();
    const isBootstrap = quic.serverName === bootstrapName;
    if (seed) await sendGreeting(quic, { pin: pin ?? certificate.pin, seed });
    for await (const raw of quic.incomingBidirectionalStreams) {
      const stream = new QuicStream(raw);
      if (!isBootstrap) await serve(stream);
      else if (!seed) await stream.send(pin ?? certificate.pin);
    }
  };
  const handled: Promise<void>[] = [];
  const accepting = (async () => {
    while (true) handled.push(handle(await listener.incoming()).catch(() => {}));
  })().catch(() => {});
  return {
    address: `127.0.0.1:${endpoint.addr.port}`,
    async [Symbol.asyncDispose]() {
      endpoint.close();
      await Promise.all([accepting, ...handled]);
    },
  };
}

clusterTest("quic rejects a proof that a member forwards to a third node", async () => {
  await using a = await startQuic(ofA);
  await using b = await startQuic(ofB);
  await using toB = new RawClient(b.address);
  const onward = await toB.connect(await toB.pin());
  await using middle = rawListener(async (fromA) => {
    const stream = new QuicStream(await onward.createBidirectionalStream());
    for (let round = 0; round < 2; round++) {
      await stream.send(...await fromA.receive());
      await fromA.send(...await stream.receive());
    }
  });
  const [near, far] = await pair(a, b, middle.address);
  assert.match(reasonOf(far), /signature was not made .* for this connection/);
  assert.match(reasonOf(near), /signature was not made/);
});

clusterTest("quic signs nothing for a listener that claims another's pin", async () => {
  await using a = await startQuic(ofA);
  await using b = await startQuic(ofB);
  await using toB = new RawClient(b.address);
  await pair(a, b); // Leaves a TLS session that could be resumed.
  let streams = 0;
  await using middle = rawListener(() => Promise.resolve(void streams++), { pin: await toB.pin() });
  await assert.rejects(a.dial(middle.address), { code: "unreachable", message: /certificate/ });
  assert.equal(streams, 0);
});

clusterTest(
  "quic sends its proof unasked after a greeting, valid only for that listener",
  async () => {
    await using a = await startQuic(ofA);
    await using b = await startQuic(ofB);
    await using toB = new RawClient(b.address);
    const onward = await toB.connect(await toB.pin());
    const { seed } = (await receiveGreeting(onward))!;
    await using middle = rawListener(async (fromA) => {
      const stream = new QuicStream(await onward.createBidirectionalStream());
      for (let i = 0; i < 2; i++) await stream.send(...await fromA.receive());
      for (let i = 0; i < 2; i++) await fromA.send(...await stream.receive());
    }, { seed });
    const [, far] = await pair(a, b, middle.address);
    assert.match(reasonOf(far), /signature was not made .* for this connection/);
  },
);

clusterTest("quic accepts a proof for one stream of one connection only", async () => {
  await using a = await startQuic(ofA);
  await using client = new RawClient(a.address);
  const pin = await client.pin();
  const [first, second] = [await client.connect(pin), await client.connect(pin)];
  const { seed } = (await receiveGreeting(first))!;
  const dialerNonce = new Uint8Array(32);
  let proof: Uint8Array[] | undefined;
  const verdicts: string[] = [];
  for (const quic of [first, first, second]) {
    const stream = new QuicStream(await quic.createBidirectionalStream());
    const challenge = { pin, dialerNonce, listenerNonce: nonceOf(stream, seed) };
    await stream.send(dialerNonce);
    await stream.send(...proof ??= prove("client", challenge, parseKeys(ofB)));
    verdicts.push((await a.next()).connection.authentication.kind);
  }
  assert.deepEqual(verdicts, ["verified", "rejected", "rejected"]);
});

clusterTest("quic fails a dial whose greeting is truncated", async () => {
  await using a = await startQuic(ofA);
  await using broken = rawListener(() => Promise.resolve(), { seed: new Uint8Array(3) });
  await assert.rejects(a.dial(broken.address), {
    code: "unreachable",
    message: /ended the stream/,
  });
});

clusterTest(
  "quic closes only the connection whose handshake is malformed, and says why",
  async () => {
    await using a = await startQuic(ofA);
    await using b = await startQuic(ofB);
    const bystander = await pair(b, a);
    await using client = new RawClient(a.address);
    const pin = await client.pin();
    const message = (...fields: Uint8Array[]) => [...encodeFields([encodeFields(fields)])];
    const cases: [number[], RegExp][] = [
      [[255, 255], /65535 bytes exceeds 32768/],
      [[0, 3, 0, 9, 1], /a field is truncated/],
      [[0, 1, 0], /a field is truncated/],
      [[0, 40, ...new Uint8Array(40)], /too many fields/],
      [message(), /the nonce must have 32 bytes/],
      [message(new Uint8Array(31)), /the nonce must have 32 bytes/],
      [[...message(new Uint8Array(32)), ...message()], /the signature is missing/],
    ];
    for (const [bytes, reason] of cases) {
      const quic = await client.connect(pin);
      await new QuicStream(await quic.createBidirectionalStream()).writer.write(
        Uint8Array.from(bytes),
      );
      assert.match((await quic.closed).reason, reason);
      assert.ok(a.lines.some(({ fields }) => reason.test(String(fields.reason))));
    }
    await assertCarries(bystander);
  },
);

clusterTest("quic fails a dial whose answer is malformed, and says why", async () => {
  await using a = await startQuic(ofA);
  await using broken = rawListener((stream) => stream.send(new Uint8Array(3)));
  await assert.rejects(a.dial(broken.address), {
    code: "unreachable",
    message: /malformed handshake: the nonce must have 32 bytes/,
  });
});
