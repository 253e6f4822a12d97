import assert from "node:assert/strict";
import { z } from "zod";
import { holders } from "../../../core/mod.ts";
import { capability, definePlugin } from "../../../core/kernel/plugin.ts";
import { createHost } from "../../../core/kernel/real_host.ts";
import { createNode, defineWorkflow } from "../../../mod.ts";
import { clusterTest } from "../../../tests/harness/leaks.ts";
import { tempFolder } from "../../../tests/harness/processes.ts";
import { patienceMs } from "../../../tests/harness/wait.ts";
import { initCluster } from "../../cluster/identity/authority.ts";
import { probes } from "./plugin.ts";

clusterTest(
  "probes give a status and nothing else, and blockers count only at the start",
  async () => {
    await using folder = await tempFolder();
    let blocker: string | undefined = "to copy something";
    const blocking = definePlugin({
      name: "blocking",
      summary: "Has a restart blocker.",
      provides: capability<object>("blocking"),
      needs: {},
      config: z.strictObject({}),
      setup: ({ contribute }) =>
        contribute(holders, {
          holdings: () => blocker ? [{ name: "files", waitingFor: blocker }] : [],
        }),
    });
    const [blocked, admitted] = [Promise.withResolvers<void>(), Promise.withResolvers<void>()];
    await using node = await createNode({
      config: false,
      node: { stateDir: folder.path },
      plugins: { probes: { bindAddress: "127.0.0.1:0" }, blocking: { use: blocking } },
      log(_level, message, { waitingFor }) {
        if (waitingFor === "this node to copy something") blocked.resolve();
        if (message === "The node reports ready.") admitted.resolve();
      },
    });
    const statusOf = async (path: string, method = "GET") => {
      const response = await fetch(node.get(probes).address + path, { method });
      assert.equal(await response.text(), "");
      return response.status;
    };
    const both = async () => [await statusOf("/livez"), await statusOf("/readyz")];

    await blocked.promise;
    assert.deepEqual(await both(), [200, 503]);
    blocker = undefined;
    await admitted.promise;
    blocker = "to copy something else";
    assert.deepEqual(await both(), [200, 200]);
    for (const path of ["/", "/metrics", "/api/v1/health", "/readyz/x", "//"]) {
      assert.equal(await statusOf(path), 404, path);
    }
    assert.equal(await statusOf("/readyz", "POST"), 405);
    await node.drain();
    assert.deepEqual(await both(), [200, 503]);
  },
);

clusterTest("a node that is deployed with other shards does not report ready", async () => {
  await using folder = await tempFolder();
  /** Returns the status of /readyz once the node is admitted or refused. */
  const statusWith = async (shards: number) => {
    const judged = Promise.withResolvers<void>();
    const hosted = Promise.withResolvers<void>();
    await using node = await createNode({
      config: false,
      node: { stateDir: folder.path, bindAddress: "127.0.0.1:0" },
      plugins: { probes: { bindAddress: "127.0.0.1:0" }, raft: true, admin: false },
      readyAfter: hosted.promise,
      log(_level, message, { waitingFor }) {
        if (message === "The node reports ready.") judged.resolve();
        if (/defined here with/.test(`${waitingFor}`)) judged.resolve();
      },
    });
    const flow = defineWorkflow("flow", { version: 1, input: z.null(), shards });
    const serving = node.host(flow, () => {});
    hosted.resolve();
    await judged.promise;
    const response = await fetch(`${node.get(probes).address}/readyz`);
    await response.body?.cancel();
    // A node may report ready before it has created the shards of a new workflow.
    if (response.ok) await serving.whenReady({ timeout: patienceMs });
    return response.status;
  };
  await initCluster({
    stateDir: folder.path,
    cluster: "test",
    nodes: [{ id: "a", type: "sclerotia" }],
    host: createHost({ log() {} }),
  });
  assert.deepEqual([await statusWith(2), await statusWith(3), await statusWith(2)], [
    200,
    503,
    200,
  ]);
});
