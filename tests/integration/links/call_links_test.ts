// Real nodes spread calls over one QUIC connection that loses packets.
import assert from "node:assert/strict";
import { z } from "zod";
import { createNode, defineService, defineSession, type NodeOptions } from "../../../mod.ts";
import { clusterTest } from "../../harness/leaks.ts";
import { freePort } from "../../harness/ports.ts";
import { testAuthority } from "../../harness/test_ca.ts";
import { UdpProxy } from "../../harness/udp_proxy.ts";
import { waitFor } from "../../harness/wait.ts";

const say = { input: z.int(), output: z.int() };
const echo = defineService("echo", { version: 1, methods: { say } });
const counter = defineSession("counter", {
  version: 1,
  state: z.object({ count: z.int() }),
  methods: { next: { input: z.void(), output: z.int() } },
});
const range = (length: number): number[] => Array.from({ length }, (_, at) => at);

clusterTest(
  "call links carry calls, keep what is ordered in order, and end at a removal",
  async () => {
    await using authority = await testAuthority(["server"]);
    await authority.issue([{ id: "client", type: "hyphae" }]);
    const bindAddress = `127.0.0.1:${freePort()}`;
    await using proxy = new UdpProxy(bindAddress);
    // A slow machine must not look like a stalled link.
    const peers = { healthCheck: { timeout: "30s" } };
    const start = (node: NodeOptions["node"]) =>
      createNode({
        config: false,
        log: () => {},
        node: { cluster: "test", stateDir: authority.stateDir, ...node },
        plugins: {
          quic: {},
          tls: false,
          file: {},
          raft: { bootstrap: node?.id === "server" },
          admin: false,
          "http-gateway": false,
          swim: false,
          peers,
        },
      });
    await using server = await start({
      id: "server",
      bindAddress,
      advertiseAddress: proxy.address,
    });
    const received: number[] = [];
    server.handle("custom.note", (bytes) => void received.push(bytes[0]));
    server.serve(echo, { say: (it) => it });
    await server.host(counter, {
      create: () => ({ count: 0 }),
      next: (_, { state }) => state.count++,
    }).whenReady();
    await using client = await start({ id: "client", type: "hyphae", bindAddress: false });
    await client.cluster.join([`quic://${proxy.address}`]);
    const caller = client.client(echo, { timeout: "1m" });
    const burst = () => Promise.all(range(64).map((it) => caller.say(it)));
    const links = () => client.members().find((it) => it.id === "server")?.links ?? [];

    await waitFor("two call links", () => burst().then(() => links().length === 3));
    // After a slow ping, a link's gate holds calls back until later ones are answered in time.
    await waitFor("a burst that is spread over all links", async () => {
      const inFlight = burst();
      const busy = links().filter((it) => it.exchanges >= 16);
      await inFlight;
      return busy.length === 3;
    });

    let packets = 0;
    Object.defineProperty(proxy, "isBlocked", { get: () => ++packets % 23 === 0 });
    const session = client.session(counter, "key");
    const counts: Promise<number>[] = [];
    await Promise.all(
      range(64).map(async () => {
        while (counts.length < 2000) {
          const note = client.send("server", "custom.note", Uint8Array.of(counts.length), {
            reliability: "best-effort",
          });
          counts.push(session.next(undefined, { timeout: "1m" }));
          await Promise.all([note, caller.say(0), counts.at(-128)]);
        }
      }),
    );
    assert.deepEqual(await Promise.all(counts), range(2000));
    await waitFor("all messages", () => received.length === 2000);
    assert.deepEqual(received, range(2000).map((it) => it % 256));

    await server.cluster.remove("client");
    await waitFor("all links to end", () => links().length === 0);
  },
);
