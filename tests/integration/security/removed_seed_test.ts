/** A seed that was removed from the cluster is nobody's health problem. */
import assert from "node:assert/strict";
import { nodeRemoval } from "../../../core/contracts/identity.ts";
import { peers } from "../../../core/contracts/peers.ts";
import { testAuthority } from "../../harness/test_ca.ts";
import { clusterTest } from "../../harness/leaks.ts";
import { Machine } from "../../harness/machine.ts";
import { waitFor } from "../../harness/wait.ts";

/** Waits until a node has failed three more dials. */
async function untilRedialled({ node }: Machine): Promise<void> {
  const errors = () => node!.metrics().communication.connection_errors;
  const before = errors();
  await waitFor("three more failed dials", errors, (count) => count >= before + 3);
}

clusterTest("a removed seed leaves health alone, running or not, and after a restart", async () => {
  await using authority = await testAuthority(["seed", "a"]);
  await using seed = await Machine.create(authority, "seed");
  await using a = await Machine.create(authority, "a");
  const { addresses: [address] } = await seed.start();
  const plugins = { static: { seeds: [address] }, peers: { backoff: { cap: "100ms" } } };
  await (await a.start([], 0, { plugins })).get(peers).connect(address);
  await a.node!.get(nodeRemoval).remove("seed");
  await untilRedialled(a);
  assert.deepEqual(a.healthProblems(), []);
  await seed.node!.stop();
  await untilRedialled(a);
  assert.deepEqual(a.healthProblems(), []);
  await a.node!.stop();
  await a.start([], 0, { plugins });
  await untilRedialled(a);
  assert.deepEqual(a.healthProblems(), []);
});
