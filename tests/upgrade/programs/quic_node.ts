/**
 * A node with only the `quic` transport. Arguments: state folder, id, the other node's id, and a
 * seed. For each line of input, it calls the other node concurrently, and prints its links.
 */
import assert from "node:assert/strict";
import process from "node:process";
import { createInterface } from "node:readline";
import { createNode } from "../../../mod.ts";

const [stateDir, id, other, seed] = Deno.args;
await using node = await createNode({
  config: false,
  node: { id, type: "sclerotia", cluster: "test", stateDir, bindAddress: "127.0.0.1:0" },
  plugins: { "quic": {}, "tls": false, "admin": false, "http-gateway": false, "swim": false },
});
node.handle("custom.echo", (bytes) => bytes);
node.bulk.handle("sink", (transfer) => transfer.accept().pipeTo(new WritableStream()));
if (seed !== undefined) await node.cluster.join([seed]);
console.log(JSON.stringify({ event: "ready", address: node.addresses[0] }));
for await (const event of createInterface({ input: process.stdin })) {
  await Promise.all(Array.from({ length: 64 }, async (_, caller) => {
    for (let i = 0; i < 200; i++) {
      assert.equal((await node.request(other, "custom.echo", Uint8Array.of(caller)))[0], caller);
    }
  }));
  // This takes a second stream of the connection.
  await node.bulk.send(other, "sink", () => new Blob(["bytes"]).stream());
  const links = node.members().find((it) => it.id === other)!.links.map((it) => it.transport);
  console.log(JSON.stringify({ event, links }));
}
