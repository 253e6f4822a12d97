// Real nodes choose between QUIC and TLS by their profiles, and fall back where UDP is blocked.
import assert from "node:assert/strict";
import { z } from "zod";
import { createNode, defineService, type Node, type NodeOptions } from "../../../mod.ts";
import { TestAuthority } from "../../harness/test_ca.ts";
import { clusterTest } from "../../harness/leaks.ts";
import { tempFolder } from "../../harness/processes.ts";
import { waitFor } from "../../harness/wait.ts";

const echo = defineService("echo", {
  version: 1,
  methods: { say: { input: z.int(), output: z.int() } },
});
const quic = { plugins: { quic: {} } };
const prefers = (...transports: string[]) => ({
  ...quic,
  profiles: { "sclerotia-sclerotia": { transports } },
});

/** Node b has a's TLS address as its seed, and calls a. */
async function pair(ofA: NodeOptions, ofB: NodeOptions) {
  await using stack = new AsyncDisposableStack();
  const { path: stateDir } = stack.use(await tempFolder());
  await new TestAuthority(stateDir, "test").issue(
    ["a", "b"].map((id) => ({ id, type: "sclerotia" })),
  );
  const warning = Promise.withResolvers<string>();
  const start = async (id: string, options: NodeOptions, seeds: string[]) =>
    stack.use(
      await createNode({
        ...options,
        config: false,
        log: (level, message, fields) => {
          if (level !== "warn" || !/^Cannot reach the node|\.transports:/.test(message)) return;
          warning.resolve(`${message} ${fields.remedy}`);
        },
        node: { id, stateDir, bindAddress: "127.0.0.1:0" },
        plugins: {
          admin: false,
          "http-gateway": false,
          swim: false,
          raft: false,
          static: { seeds },
          ...options.plugins,
        },
      }),
    );
  const a = await start("a", ofA, []);
  a.serve(echo, { say: (it) => it });
  const b = await start("b", ofB, [a.addresses.find((it) => it.startsWith("tls"))!.slice(6)]);
  const client = b.client(echo, { timeout: "1m" });
  await client.say(0);
  const owned = stack.move();
  return { b, client, warning: warning.promise, [Symbol.asyncDispose]: () => owned.disposeAsync() };
}

const transportsOf = (node: Node) => node.members()[0].links.map(({ transport }) => transport);

/** Makes calls until the only link uses QUIC. */
async function callUntilQuic({ b, client }: Awaited<ReturnType<typeof pair>>) {
  // A failed call must fail the test, and `waitFor` would take its error for "not yet".
  let isOver = false;
  const calls = (async () => {
    for (let i = 1; !isOver; i++) assert.equal(await client.say(i), i);
  })();
  const moved = waitFor("a QUIC link only", () => `${transportsOf(b)}`, (it) => it === "quic");
  await Promise.all([calls, moved.finally(() => isOver = true)]);
}

clusterTest("links move to QUIC where both nodes have it, without a failed call", async () => {
  await using it = await pair(quic, quic);
  await callUntilQuic(it);
  assert.equal(await it.client.say(1), 1);
});

clusterTest("the profile of the node with the lower id decides", async () => {
  await using it = await pair(prefers("quic"), prefers("tls"));
  await callUntilQuic(it);
});

clusterTest("links stay on TLS if a profile prefers it, or one node lacks QUIC", async () => {
  for (
    const [ofA, ofB] of [[prefers("tls"), quic], [quic, prefers("tls")], [{}, quic], [quic, {}]]
  ) {
    await using it = await pair(ofA, ofB);
    for (let i = 0; i < 300; i++) {
      await it.client.say(i);
      assert.deepEqual(transportsOf(it.b), ["tls"]);
    }
  }
});

clusterTest("where UDP is blocked, links use TLS and the log says so", async () => {
  const blackHole = Deno.listenDatagram({ transport: "udp", hostname: "127.0.0.1", port: 0 });
  using _closing = { [Symbol.dispose]: () => blackHole.close() };
  const advertiseAddress = `127.0.0.1:${(blackHole.addr as Deno.NetAddr).port}`;
  await using it = await pair({ plugins: { quic: { advertiseAddress } } }, quic);
  assert.match(await it.warning, /over quic; using tls\. Allow UDP to 127\.0\.0\.1:\d+/);
  assert.deepEqual(transportsOf(it.b), ["tls"]);
  await it.b.cluster.disconnect("a");
  assert.equal(await it.client.say(1), 1);
});

clusterTest("a misspelled transport is skipped with a warning", async () => {
  await using it = await pair(prefers("qiuc", "tls"), quic);
  assert.match(await it.warning, /"qiuc" is not running here.*did you mean "quic"/);
});
