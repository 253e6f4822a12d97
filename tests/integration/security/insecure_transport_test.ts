// A node with a certificate uses an unprotected transport only where its configuration says so.
import assert from "node:assert/strict";
import { z } from "zod";
import { peers } from "../../../core/contracts/peers.ts";
import type { Transport } from "../../../core/contracts/transport.ts";
import type { Plugin } from "../../../core/kernel/plugin.ts";
import { createNode, defineService, type NodeOptions } from "../../../mod.ts";
import tcp from "../../../plugins/transports/tcp.ts";
import { TestAuthority } from "../../harness/test_ca.ts";
import { clusterTest } from "../../harness/leaks.ts";
import { tempFolder } from "../../harness/processes.ts";

const echo = defineService("echo", {
  version: 1,
  methods: { say: { input: z.int(), output: z.int() } },
});

/** A user's transport that neither encrypts nor authenticates, and asks for no consent. */
const plain: Plugin<Transport> = {
  ...tcp,
  name: "plain",
  parse(config) {
    const parsed = tcp.parse({ insecure: true });
    const { insecure } = Object(config);
    return parsed.ok ? { ...parsed, value: { ...Object(parsed.value), insecure } } : parsed;
  },
};

/** Lets a node without keys call a node with a certificate, which dials if `dials` is set. */
async function outcome(plugins: NodeOptions["plugins"], dials = false): Promise<string> {
  await using folder = await tempFolder();
  const stateDir = folder.path;
  await new TestAuthority(stateDir, "test").issue([{ id: "certified", type: "sclerotia" }]);
  const start = (id: string, more: NodeOptions["plugins"]) =>
    createNode({
      config: false,
      log() {},
      node: { id, cluster: "test", stateDir, bindAddress: "127.0.0.1:0" },
      plugins: { "admin": false, "http-gateway": false, "swim": false, "raft": false, ...more },
    });
  await using certified = await start("certified", plugins);
  await using keyless = await start("keyless", { identity: { insecure: true }, tls: false, plain });
  certified.serve(echo, { say: (it) => it });
  const [from, to] = dials ? [certified, keyless] : [keyless, certified];
  try {
    await from.get(peers).connect(to.addresses.find((it) => it.startsWith("tcp:"))!);
  } catch (error) {
    assert.deepEqual(certified.members().flatMap((it) => it.links), []);
    return (error as Error).message;
  }
  return `answered ${await keyless.client(echo).say(1)}`;
}

clusterTest("a plaintext transport plugin is refused in both directions", async () => {
  for (const dials of [false, true]) {
    assert.match(
      await outcome({ plain }, dials),
      /"plain" neither encrypts nor authenticates.*plugins\.peers\.insecure/,
    );
  }
});

clusterTest("one transport's insecure setting does not cover another", async () => {
  const tls = { verifyClient: false, insecure: true };
  assert.match(await outcome({ plain, tls }), /neither encrypts nor authenticates/);
});

clusterTest("a plaintext transport is used where the configuration says insecure", async () => {
  for (
    const plugins of [
      { plain, peers: { insecure: true } },
      { plain: { use: plain, config: { insecure: true } } },
      { tcp: { insecure: true } },
    ]
  ) assert.equal(await outcome(plugins), "answered 1");
});
