// A copy of a node's folder starts only once the original has stopped.
import assert from "node:assert/strict";
import { createNode } from "../../../mod.ts";
import { createHost } from "../../../core/kernel/real_host.ts";
import { initCluster } from "../../../plugins/cluster/identity/authority.ts";
import { clusterTest } from "../../harness/leaks.ts";
import { copyLiveState } from "../../harness/live_state.ts";
import { tempFolder } from "../../harness/processes.ts";
import { peers } from "../../../core/contracts/peers.ts";

function start(id: string, stateDir: string, more = {}) {
  const node = { id, stateDir, bindAddress: "127.0.0.1:0", ...more };
  const plugins = { admin: false, "http-gateway": false, raft: false };
  return createNode({ config: false, log: () => {}, node, plugins });
}

clusterTest("a copy of a running node's folder does not start until the node is gone", async () => {
  await using folder = await tempFolder();
  const state = `${folder.path}/state`;
  const copy = `${folder.path}/copy`;
  const nodes = ["a", "b"].map((id) => ({ id, type: "sclerotia" }));
  await initCluster({ stateDir: state, cluster: "drill", nodes, host: createHost() });
  await using original = await start("a", state);
  await copyLiveState(state, copy);
  for (let tries = 0; tries < 2; tries++) {
    await assert.rejects(start("a", copy), /node "a" is already running at tls:/);
  }
  const { host } = new URL(original.get(peers).addresses[0]);
  await assert.rejects(start("a", copy, { advertiseAddress: host }), /already running/);
  assert.notEqual(original.health().status, "unhealthy");

  await original.stop();
  await using _atOldAddress = await start("b", state, { bindAddress: host });
  await using moved = await start("a", copy);
  assert.equal(moved.id, "a");
});
