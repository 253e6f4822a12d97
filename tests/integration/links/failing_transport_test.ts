// A user's transport that cannot accept connections degrades its node's health.
import assert from "node:assert/strict";
import { z } from "zod";
import { createNode } from "../../../mod.ts";
import { definePlugin, identity, secureTransport, settings, transport } from "../../../plugin.ts";
import { TestCluster } from "../../harness/cluster.ts";
import { clusterTest } from "../../harness/leaks.ts";

const fail = (): never => assert.fail("out of order");

const failing = definePlugin({
  name: "failing",
  summary: "Fails in both ways.",
  provides: transport,
  needs: { settings, identity },
  config: z.strictObject({ bindAddress: z.string().default("127.0.0.1:1") }),
  async setup(scope) {
    const made = await secureTransport(scope, {
      scheme: "failing",
      dial: fail,
      listen({ port }, _accept, failed) {
        (async () => {
          while (!scope.signal.aborted) await failed(new Error("no sockets"));
        })();
        return port;
      },
    });
    return { ...made, accept: fail };
  },
});

clusterTest("health names a transport whose listener or accept fails", async () => {
  await using project = await TestCluster.create([{ id: "a", type: "sclerotia" }]);
  await project.declare("a", [], {});
  const plugins = { failing };
  await using node = await createNode({ config: project.configPath("a"), plugins, log() {} });
  const { reports } = node.health();
  assert.match(reports.failing.reason!, /cannot accept connections: no sockets/);
  assert.match(reports.peers.reason!, /"failing" accepts no connections: out of order/);
});
