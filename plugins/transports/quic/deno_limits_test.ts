// Shows why a first link needs three round trips. If a Deno release fails this, one may be saved.
import assert from "node:assert/strict";
import { clusterTest } from "../../../tests/harness/leaks.ts";
import { testAuthority } from "../../../tests/harness/test_ca.ts";
import { RawClient, startQuic } from "../../../tests/doubles/quic.ts";

clusterTest("Deno's QUIC shows no certificate, key exporter or loss statistics", async () => {
  await using cluster = await testAuthority(["node-a"]);
  await using a = await startQuic(await cluster.credentials("node-a"));
  await using client = new RawClient(a.address);
  const quic = await client.connect();
  assert.equal(await quic.handshake, null);
  assert.deepEqual(Object.getOwnPropertyNames(Object.getPrototypeOf(quic)).sort(), [
    ...["close", "closed", "constructor", "createBidirectionalStream"],
    ...["createUnidirectionalStream", "endpoint", "handshake", "incomingBidirectionalStreams"],
    ...["incomingUnidirectionalStreams", "maxDatagramSize", "protocol", "readDatagram"],
    ...["remoteAddr", "sendDatagram", "serverName"],
  ]);
  // The only channel binding left is the pin, which must be known before connecting.
  await assert.rejects(client.connect(new Uint8Array(32)), /certificate/);
});
