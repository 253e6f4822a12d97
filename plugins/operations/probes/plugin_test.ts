import assert from "node:assert/strict";
import { z } from "zod";
import { restartBlockers } from "../../../core/contracts/node.ts";
import { capability, definePlugin } from "../../../core/kernel/plugin.ts";
import { createNode } from "../../../mod.ts";
import { clusterTest } from "../../../tests/harness/leaks.ts";
import { tempFolder } from "../../../tests/harness/processes.ts";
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
      setup: ({ contribute }) => contribute(restartBlockers, () => blocker),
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
