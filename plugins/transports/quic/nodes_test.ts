import assert from "node:assert/strict";
import { createNode, type Node } from "../../../mod.ts";
import { type TestAuthority, testAuthority } from "../../../tests/harness/test_ca.ts";
import { clusterTest } from "../../../tests/harness/leaks.ts";
import { freePort } from "../../../tests/harness/ports.ts";

/** Starts a node with `tls` and `quic`. Without an address it is a hyphae. */
function start({ stateDir }: TestAuthority, id: string, bindAddress?: string): Promise<Node> {
  const type = bindAddress === undefined ? "hyphae" : "sclerotia";
  return createNode({
    config: false,
    node: { id, type, cluster: "test", stateDir, bindAddress: bindAddress ?? false },
    plugins: { "quic": {}, "admin": false, "http-gateway": false, "swim": false },
  });
}

clusterTest("a hyphae calls a node over quic on the port of tls, until it is removed", async () => {
  await using authority = await testAuthority(["node-a"]);
  await authority.issue([{ id: "client", type: "hyphae" }], { nodeDays: 1 });
  const address = `127.0.0.1:${freePort()}`;
  await using a = await start(authority, "node-a", address);
  assert.deepEqual(a.addresses.toSorted(), [`quic://${address}`, `tls://${address}`]);
  a.handle("custom.echo", (bytes) => bytes);
  {
    await using client = await start(authority, "client");
    await client.cluster.join([`quic://${address}`]);
    assert.deepEqual([...await client.request("node-a", "custom.echo", Uint8Array.of(7))], [7]);
    const { links } = a.members().find((it) => it.id === "client")!;
    assert.ok(links.some((it) => it.transport === "quic"));
    await a.cluster.remove("client");
  }
  await using again = await start(authority, "client");
  await assert.rejects(again.cluster.join([`quic://${address}`]), /removed/);
});

Deno.test("quic names the flag that Deno needs", async () => {
  await using authority = await testAuthority(["node-a"]);
  const { QuicEndpoint } = Deno;
  using undo = new DisposableStack();
  undo.defer(() => Object.assign(Deno, { QuicEndpoint }));
  Object.assign(Deno, { QuicEndpoint: undefined });
  await assert.rejects(start(authority, "node-a", "127.0.0.1:0"), /--unstable-net/);
});
