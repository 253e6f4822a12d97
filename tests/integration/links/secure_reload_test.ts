// Reloads of certificates and TLS options on a node that must not restart its plugins.
import assert from "node:assert/strict";
import { once } from "node:events";
import { connect } from "node:tls";
import { z } from "zod";
import { identity } from "../../../core/contracts/identity.ts";
import { createNode, type Node } from "../../../mod.ts";
import { type TestAuthority, testAuthority } from "../../harness/test_ca.ts";

async function start({ stateDir }: TestAuthority): Promise<Node> {
  const node = await createNode({
    config: false,
    cwd: stateDir,
    log: () => {},
    node: { id: "a", stateDir, bindAddress: "127.0.0.1:0" },
    plugins: { admin: false, swim: false, raft: false },
  });
  node.store("flags", z.int(), { tier: "latent" });
  return node;
}

async function applyLive(node: Node, plugins): Promise<void> {
  const { stopped, pending } = await node.reconfigure({ plugins });
  assert.deepEqual([...stopped, ...pending], []);
}

/** Returns the certificate that the node's port presents. */
async function presented(node: Node, options = {}) {
  const port = Number(node.addresses[0].split(":").at(-1));
  const socket = connect({
    host: "127.0.0.1",
    port,
    rejectUnauthorized: false,
    ALPNProtocols: ["mycnet"],
    ...options,
  });
  try {
    await once(socket, "secureConnect");
    return socket.getPeerCertificate().fingerprint256;
  } finally {
    socket.destroy();
  }
}

Deno.test("other certificate files and TLS versions apply without a restart", async () => {
  await using authority = await testAuthority(["a", "b"]);
  const { stateDir } = authority;
  const spare = await authority.credentials("a");
  await Deno.writeTextFile(`${stateDir}/spare.pem`, spare.certificate);
  await Deno.writeTextFile(`${stateDir}/spare.key`, spare.privateKey);
  await authority.issue([{ id: "a", type: "sclerotia" }], { renew: true });
  await using node = await start(authority);
  const first = await presented(node);
  const files = { certPath: "spare.pem", keyPath: "spare.key" };
  await applyLive(node, { identity: files });
  assert.equal(node.get(identity).credentials.certificate, spare.certificate);
  const second = await presented(node);
  assert.notEqual(second, first);
  await applyLive(node, { tls: { minProtocolVersion: "TLSv1.2" } });
  assert.equal(await presented(node, { maxVersion: "TLSv1.2" }), first);
  await applyLive(node, { tls: files });
  assert.equal(await presented(node), second);
  await assert.rejects(presented(node, { maxVersion: "TLSv1.2" }));
});

Deno.test("a value with which the node could not start is refused, though it would wait", async () => {
  await using authority = await testAuthority(["a", "b"]);
  await using node = await start(authority);
  using taken = Deno.listen({ hostname: "127.0.0.1", port: 0 });
  const bindAddress = `127.0.0.1:${taken.addr.port}`;
  const ofOther = { certPath: "nodes/b/cert.pem", keyPath: "nodes/b/key.pem" };
  for (
    const [config, message] of [
      [{ node: { bindAddress } }, /in use/],
      [{ plugins: { tls: { bindAddress } } }, /in use/],
      [{ node: { type: "rhizomorph" } }, /the certificate is for/],
      [{ node: { stateDir: "empty" } }, /empty/],
      [{ plugins: { identity: ofOther } }, /the certificate is for/],
      [{ plugins: { tls: { certPath: "missing.pem" } } }, /missing.pem/],
      [{ plugins: { tls: { cipherSuites: ["ROT13"] } } }, /cipherSuites/],
    ]
  ) await assert.rejects(node.reconfigure(config), { code: "plugin_setup_failed", message });
  assert.equal(node.health().pendingRestart, undefined);
});
