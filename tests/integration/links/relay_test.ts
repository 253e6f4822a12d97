/** Nodes with real sockets and keys: `ada` and `cyd` listen nowhere, and both are linked to `bob`. */
import assert from "node:assert/strict";
import { Buffer } from "node:buffer";
import { messageTypes } from "@mycnet/protocols/frame";
import { createNode, defineService, type Node, type NodeOptions } from "@mycnet/runtime";
import { createTestCluster } from "@mycnet/runtime/testing";
import { z } from "zod";
import { peers } from "../../../core/contracts/peers.ts";
import {
  type Connection,
  networkFault,
  type Transport,
  transport,
} from "../../../core/contracts/transport.ts";
import { definePlugin } from "../../../core/kernel/plugin.ts";
import { quiet } from "../../doubles/links.ts";
import {
  assertSameBytes,
  echo,
  pattern,
  RecordingEnd,
} from "../../../plugins/conformance/connection_ends.ts";
import { clusterTest } from "../../harness/leaks.ts";
import { TestCluster } from "../../harness/cluster.ts";
import { waitFor } from "../../harness/wait.ts";
import relayPlugin from "../../../plugins/transports/relay.ts";

type Plugins = NodeOptions["plugins"];
const mebibyte = 2 ** 20;
const limits = { signal: new AbortController().signal, timeoutMs: 20_000 };
const mirror = defineService("mirror", {
  version: 1,
  methods: { show: { input: z.string(), output: z.string(), idempotent: true } },
});

async function triangle(declared: Readonly<Record<string, Plugins>> = {}) {
  await using stack = new AsyncDisposableStack();
  const ids = ["ada", "bob", "cyd", "dan"];
  const cluster = stack.use(
    await TestCluster.create(ids.map((id) => ({ id, type: "rhizomorph" }))),
  );
  const start = async (id: string, listens = false) => {
    const node = await createNode({
      cwd: cluster.folder,
      config: false,
      log: () => {},
      node: { id, bindAddress: listens && cluster.address(id), stateDir: cluster.stateDir },
      plugins: {
        swim: false,
        raft: false,
        admin: { bindAddress: id === "ada" ? cluster.address("admin") : "127.0.0.1:0" },
        static: { seeds: [{ id: "bob", address: cluster.address("bob") }] },
        relay: {},
        ...declared[id],
      },
    });
    await node.get(peers).connect("bob");
    return node;
  };
  const bob = stack.use(await start("bob", true));
  const ada = stack.use(await start("ada"));
  const cyd = stack.use(await start("cyd"));
  await waitFor("bob's links", () => bob.get(peers).links().length === 2);
  return Object.assign(stack.move(), { cluster, start, ada, bob, cyd });
}

/** The plugin, whose connections are the test's and become no links. */
class Bare {
  relay!: Transport;
  readonly arrived: Connection[] = [];
  readonly plugins: Plugins = {
    relay: {
      use: {
        ...relayPlugin,
        provides: { ...transport, id: "bare" },
        setup: async (scope) => {
          this.relay = await relayPlugin.setup(scope);
          this.relay.accept((it) => this.arrived.push(it));
          return this.relay;
        },
      } satisfies typeof relayPlugin,
    },
  };
}

/** A connection from `ada` to `cyd`, and both its ends. */
async function connected(bob: Plugins = {}) {
  const [from, to] = [new Bare(), new Bare()];
  const nodes = await triangle({ ada: from.plugins, cyd: to.plugins, bob });
  const near = await from.relay.dial("cyd@bob", limits);
  await waitFor("the connection", () => to.arrived.length > 0);
  const [far] = to.arrived;
  return Object.assign(nodes, { near, far, relay: from.relay });
}

const counted = (node: Node, name: string) => node.metrics().communication[`relay_${name}`];
const viasOf = (node: Node, id: string) => node.get(peers).get(id)?.links.map((it) => it.via);

clusterTest(
  "a call reaches through a relay whom it cannot reach, and /topology shows it",
  async () => {
    await using nodes = await triangle();
    const { ada, cyd, cluster } = nodes;
    await using _serving = cyd.serve(mirror, { show: (it) => it });
    using _hint = ada.get(peers)
      .learn({ id: "cyd", addresses: [cluster.address("cyd")], source: "test", keep: true });
    await ada.get(peers).connect("cyd");
    assert.equal(await ada.client(mirror).show("hello"), "hello");
    const token = await Deno.readTextFile(`${cluster.stateDir}/nodes/ada/admin.token`);
    const answer = await fetch(`http://${cluster.address("admin")}/api/v1/network/topology`, {
      headers: { authorization: `Bearer ${token.trim()}` },
    });
    const { links, relayed, reach, halfConnected } = await answer.json();
    assert.deepEqual(relayed, [{ from: "ada", to: "cyd", via: "bob" }]);
    assert.deepEqual(reach.ada, { reaches: ["bob"], relayed: ["cyd"], misses: [] });
    assert.deepEqual(halfConnected, [{ id: "ada", apart: ["cyd"] }, { id: "cyd", apart: ["ada"] }]);
    const edge = links.find((it: { to: string }) => it.to === "cyd");
    assert.deepEqual([edge.transport, edge.via, edge.inForce.encryption], [
      "relay",
      "bob",
      "standard",
    ]);
  },
);

clusterTest("a relayed link gives way to a straight one once there can be one", async () => {
  await using nodes = await triangle({ ada: { peers: { pool: { idleTimeout: "1s" } } } });
  await using _dan = await nodes.start("dan", true);
  const link = await nodes.ada.get(peers).connect("relay://dan@bob");
  assert.equal(link.info.via, "bob");
  await waitFor("the end of the detour", () => link.info.state === "closed");
  assert.deepEqual(viasOf(nodes.ada, "dan"), [undefined]);
});

clusterTest("the ends prove to each other who they are, and the relay reads nothing", async () => {
  const seen: Uint8Array[] = [];
  const spy = definePlugin({
    name: "spy",
    summary: "Keeps what the node sends.",
    provides: networkFault,
    needs: {},
    config: z.strictObject({}),
    setup: () => ({
      isCut: () => false,
      connection(connection: Connection) {
        const write = connection.write.bind(connection);
        connection.write = (bytes, written) => (seen.push(bytes.slice()), write(bytes, written));
        return connection;
      },
    }),
  });
  await using nodes = await connected({ spy: { use: spy } });
  const names = [nodes.near, nodes.far]
    .map(({ authentication: it }) => it.kind === "verified" && it.principal.id);
  assert.deepEqual(names, ["cyd", "ada"]);
  echo(nodes.far);
  const end = new RecordingEnd(nodes.near);
  const sent = pattern(5 * mebibyte);
  await end.write(sent);
  await end.received(sent.length);
  assertSameBytes(end.bytes, sent);
  const all = Buffer.concat(seen);
  assert.ok(all.length > 2 * sent.length && !all.includes(Buffer.from(sent.subarray(0, 16))));
});

clusterTest(
  "a relay before a reader that stalls stays within its bound, and loses nothing",
  async () => {
    await using nodes = await connected();
    const [writer, reader] = [new RecordingEnd(nodes.near), new RecordingEnd(nodes.far)];
    nodes.far.pause();
    const sent = pattern(24 * mebibyte);
    let at = 0;
    const writing = (async () => {
      while (at < sent.length) await writer.write(sent.subarray(at, at += mebibyte / 4));
      nodes.near.close();
    })();
    await waitFor("a full relay", () => counted(nodes.bob, "bytes_held") > 1.5 * mebibyte);
    // The same links serve others meanwhile, which is also time for more to come if it could.
    for (let i = 0; i < 5; i++) (await nodes.relay.dial("cyd@bob", limits)).destroy();
    assert.ok(counted(nodes.bob, "bytes_held") < 2.4 * mebibyte);
    assert.ok(at < 6 * mebibyte, `${at} bytes were taken from the writer`);
    nodes.far.resume();
    await Promise.all([writing, reader.closed, writer.closed]);
    assertSameBytes(reader.bytes, sent);
    assert.deepEqual([reader.error, writer.error], [undefined, undefined]);
    await waitFor("no tunnel", () => counted(nodes.bob, "tunnels") === 0);
  },
);

clusterTest("both ends hear of it when the relay goes", async () => {
  await using nodes = await connected();
  const ends = [new RecordingEnd(nodes.near), new RecordingEnd(nodes.far)];
  await nodes.bob.stop();
  await Promise.all(ends.map((it) => it.closed));
  for (const { error } of ends) assert.match(error!.message, /"bob" is stopping/);
});

clusterTest("a peer has its share of a relay's tunnels, and others keep theirs", async () => {
  await using nodes = await connected({ relay: { maxTunnels: 1 } });
  await assert.rejects(nodes.relay.dial("cyd@bob", limits), /relay\.maxTunnels/);
  await using dan = await nodes.start("dan");
  await assert.rejects(dan.get(peers).connect("relay://eve@bob"), /no direct link to "eve"/);
});

clusterTest("a dial through a relay says why it fails", async () => {
  const cases: [Record<string, Plugins>, string, RegExp][] = [
    [{ bob: { relay: false } }, "cyd@bob", /"bob" does not run the "relay" plugin/],
    [{ cyd: { relay: false } }, "cyd@bob", /"cyd" does not run the "relay" plugin/],
    [{ bob: { relay: { forward: false } } }, "cyd@bob", /relaying is disabled on "bob"/],
    [{}, "10.0.0.1:22@bob", /write relay:\/\/node@relay/],
  ];
  for (const [declared, target, message] of cases) {
    const ada = new Bare();
    await using _nodes = await triangle({ ...declared, ada: ada.plugins });
    await assert.rejects(ada.relay.dial(target, limits), message);
  }
});

clusterTest(
  "a second hop, an item too large and bytes in the clear end their tunnel alone",
  async () => {
    await using nodes = await triangle();
    const relayed = await nodes.ada.get(peers).connect("relay://cyd@bob");
    const straight = nodes.ada.get(peers).link("bob")!;
    const cases = [[relayed, 1, /one hop/], [straight, 70_000, /1 to 65536/], [
      straight,
      99,
      /./,
    ]] as const;
    for (const [link, bytes, message] of cases) {
      const { promise, resolve } = Promise.withResolvers<{ message: string }>();
      const handlers = { ...quiet, response() {}, failure() {}, closed: resolve };
      link.open(messageTypes["relay.dial"], { route: "cyd" }, new Uint8Array(), true, handlers)
        .item(pattern(bytes));
      assert.match((await promise).message, message);
    }
    assert.ok(relayed.usable && straight.usable);
  },
);

clusterTest("a relay that puts a dial through to another node is found out", async () => {
  await using nodes = await connected();
  const ofBob = nodes.bob.get(peers);
  const toCyd = ofBob.link("cyd");
  Object.defineProperty(ofBob, "link", { value: () => toCyd });
  await assert.rejects(nodes.relay.dial("dan@bob", limits), /connected to the wrong node, "cyd"/);
});

clusterTest("nodes without keys are relayed too", async () => {
  await using cluster = await createTestCluster(3, {
    node: (index) => ({ node: index === 0 ? {} : { bindAddress: false }, plugins: { relay: {} } }),
  });
  await cluster.nodes[1].get(peers).connect("relay://node-3@node-1");
  assert.deepEqual(viasOf(cluster.nodes[1], "node-3"), ["node-1"]);
});
