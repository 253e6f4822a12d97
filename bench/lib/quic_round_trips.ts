/** Counts the round trips of QUIC dials, by timing them through a proxy with a long delay. */
import { parseHostPort } from "../../core/kit/address.ts";
import { pair, startQuic } from "../../tests/doubles/quic.ts";
import { testAuthority } from "../../tests/harness/test_ca.ts";
import { delay } from "./delay.ts";
import type { Report } from "./report.ts";

const roundTripMs = 200;

/** Returns the round trips until a stream is authenticated. */
export async function dialRoundTrips(): Promise<Report["rows"]> {
  await using authority = await testAuthority(["a", "b"]);
  await using server = await startQuic(await authority.credentials("a"));
  await using client = await startQuic(await authority.credentials("b"), {
    config: { idleTimeout: 100 },
  });
  await pair(client, server); // Warm-up.
  const proxy = Deno.listenDatagram({ transport: "udp", hostname: "127.0.0.1", port: 0 });
  using _closing = { [Symbol.dispose]: () => proxy.close() };
  void forward(proxy, parseHostPort(server.address).port);
  const time = async (what: string) => {
    const start = performance.now();
    const [near] = await pair(client, server, `127.0.0.1:${(proxy.addr as Deno.NetAddr).port}`);
    near.connection.destroy();
    return { what: `round trips: ${what}`, quic: (performance.now() - start) / roundTripMs };
  };
  const rows = [await time("first link"), await time("further link")];
  await delay(2 * roundTripMs); // The idle connection closes.
  return [...rows, await time("new connection to a known listener")];
}

async function forward(proxy: Deno.DatagramConn, serverPort: number): Promise<void> {
  let clientPort = 0;
  for await (const [bytes, address] of proxy) {
    const from = address as Deno.NetAddr;
    if (from.port !== serverPort) clientPort = from.port;
    const to = { ...from, port: from.port === serverPort ? clientPort : serverPort };
    delay(roundTripMs / 2).then(() => proxy.send(bytes, to)).catch(() => {});
  }
}
