/** Failover between two networks, with real sockets and TLS. */
import assert from "node:assert/strict";
import { createNode, defineService, type Node } from "@mycnet/runtime";
import { z } from "zod";
import { callUntil, countsOf, hasStandby, startMultihomed } from "../../../bench/lib/multihomed.ts";
import type { Mixed } from "../../../bench/programs/multihoming.ts";
import { peers } from "../../../core/contracts/peers.ts";
import { type Connection, networkFault } from "../../../core/contracts/transport.ts";
import { definePlugin } from "../../../core/kernel/plugin.ts";
import { withoutLeaks } from "../../harness/leaks.ts";
import { lossMissing } from "../../harness/namespaces.ts";
import { TestCluster } from "../../harness/cluster.ts";
import { waitFor } from "../../harness/wait.ts";

Deno.test({
  name: "calls and a stream survive a silent cut of one of two networks, and no handler runs twice",
  ignore: lossMissing() !== undefined,
  async fn() {
    await using cluster = await startMultihomed(["server", "client"], [0, 1], {
      swim: false,
      raft: false,
      // On a busy machine, a pause of the process must not look like a failure of the peer.
      peers: { healthCheck: { timeout: "5s" }, paths: { recoveryTime: "200ms" } },
    });
    const { network, nodes: { client } } = cluster;
    for (const to of [undefined, "server"]) {
      let active: 0 | 1 = 0;
      await callUntil(cluster, "a standby path", (paths) => {
        const used = paths.find(({ links }) => links > 0)?.remoteAddress;
        active = used?.startsWith(network.address("server", 1)) ? 1 : 0;
        return hasStandby(paths);
      });
      const load = client!.ask<Mixed>("mixed", { perSecond: 200, ms: 1500 });
      await network.cut(active, to);
      const { failed, streamErrors } = await load;
      await client!.ask("echo");
      const { repeated, routeChanges } = await countsOf(cluster);
      assert.deepEqual([failed, streamErrors, repeated], [0, 0, 0]);
      assert.ok(routeChanges > 0);
      await network.heal();
    }
  },
});

const mirror = defineService("mirror", {
  version: 1,
  methods: { show: { input: z.string(), output: z.string() } },
});

Deno.test({
  name: "listed loopback addresses act as two networks, and every connection passes the faults",
  ignore: Deno.build.os !== "linux",
  fn: () =>
    withoutLeaks(async () => {
      await using cluster = await TestCluster.create([{ id: "ada" }, { id: "bob" }]);
      const seen: Connection[] = [];
      const spy = definePlugin({
        name: "spy",
        summary: "Collects the node's connections.",
        provides: networkFault,
        needs: {},
        config: z.strictObject({}),
        setup: () => ({ isCut: () => false, connection: (it: Connection) => (seen.push(it), it) }),
      });
      const start = (id: string, bindAddress: string | false, plugins: object): Promise<Node> =>
        createNode({
          config: false,
          log: () => {},
          node: { id, bindAddress, stateDir: cluster.stateDir },
          plugins: { swim: false, raft: false, admin: false, "http-gateway": false, ...plugins },
        });
      const address = cluster.address("bob");
      await using bob = await start("bob", address.replace("127.0.0.1", "0.0.0.0"), {
        peers: { paths: { addresses: ["127.0.0.1", "127.0.0.2"] } },
      });
      await using ada = await start("ada", false, { spy: { use: spy } });
      await using _serving = bob.serve(mirror, { show: (it) => it });
      await ada.cluster.join([address]);
      const { show } = ada.client(mirror, { timeout: "1m" });
      await waitFor("a standby path", async () => {
        await show("warm");
        return hasStandby(ada.get(peers).get("bob")?.paths ?? []);
      });
      const link = ada.get(peers).link("bob")!;
      const before = link.info.remoteAddress;
      for (const it of seen) if (it.remoteAddress === before) it.pause();
      const large = "x".repeat(3 * 2 ** 20);
      assert.equal(await show(large), large);
      await waitFor("the move", () => link.info.remoteAddress !== before);
      assert.equal(link.info.state, "up");
    }),
});
