import assert from "node:assert/strict";
import { parseHostPort } from "../../../core/kit/address.ts";
import { testAuthority } from "../../../tests/harness/test_ca.ts";
import { bootstrapName } from "./certificate.ts";
import { assertCarries, pair, startQuic } from "../../../tests/doubles/quic.ts";
import { quicOptions } from "./session.ts";

const hostname = "127.0.0.1";

/** Returns the first packets of connection attempts, each with a connection id of its own. */
async function initialPackets(socket: Deno.DatagramConn, count: number): Promise<Uint8Array[]> {
  const { port } = socket.addr as Deno.NetAddr;
  const endpoint = new Deno.QuicEndpoint({ hostname });
  const options = { ...quicOptions, hostname, port, serverName: bootstrapName, endpoint };
  const attempts = Array.from({ length: count }, () => Deno.connectQuic<false>(options));
  const packets: Uint8Array[] = [];
  while (packets.length < count) packets.push((await socket.receive())[0].slice());
  endpoint.close();
  await Promise.allSettled(attempts);
  return packets;
}

// Deno aborts the process if a listener is stopped while connection attempts wait for it.
Deno.test("connection attempts that wait during a reload do not crash the process", async () => {
  await using cluster = await testAuthority(["a", "b"]);
  const socket = Deno.listenDatagram({ transport: "udp", hostname, port: 0 });
  using _closing = { [Symbol.dispose]: () => socket.close() };
  const packets = await initialPackets(socket, 16);
  const credentials = await cluster.credentials("a");
  const first = await startQuic(credentials);
  const { address } = first;
  const to = { transport: "udp", hostname, port: parseHostPort(address).port } as const;
  const sendAll = () => Promise.all(packets.map((packet) => socket.send(packet, to)));
  await Promise.all([sendAll(), first[Symbol.asyncDispose]()]);
  await sendAll();

  await using dialer = await startQuic(await cluster.credentials("b"), { listens: false });
  await using second = await startQuic(credentials, { config: { bindAddress: address } });
  await assertCarries(await pair(dialer, second));
});

Deno.test({
  name: "a reload opens no new socket, for listening or for dialling",
  async fn() {
    await using cluster = await testAuthority(["a", "b"]);
    const credentials = await cluster.credentials("a");
    await using peer = await startQuic(await cluster.credentials("b"));
    let bindAddress = `${hostname}:0`;
    const run = async (): Promise<void> => {
      await using node = await startQuic(credentials, { config: { bindAddress } });
      bindAddress = node.address;
      await assertCarries(await pair(node, peer));
    };
    // Counts constructions, because a garbage collection would hide a leaked descriptor.
    let opened = 0;
    const original = Deno.QuicEndpoint;
    await run();
    const counting = new Proxy(original, {
      construct(target, [options]) {
        opened++;
        return new target(options);
      },
    });
    Object.assign(Deno, { QuicEndpoint: counting });
    try {
      for (let reloads = 0; reloads < 3; reloads++) await run();
    } finally {
      Object.assign(Deno, { QuicEndpoint: original });
    }
    assert.equal(opened, 0);
  },
});
