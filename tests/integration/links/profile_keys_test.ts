// The keys of a profile, from the configuration to a negotiated link.
import assert from "node:assert/strict";
import { createTestCluster } from "../../../testing.ts";
import { clusterTest } from "../../harness/leaks.ts";

const clusterWith = (profile: object) =>
  createTestCluster(2, { node: () => ({ profiles: { "sclerotia-sclerotia": profile } }) });

clusterTest("a profile with all its keys is negotiated", async () => {
  const adaptation = { base: "minimal", strategy: "latency-based", fallback: "standard" };
  const profile = { validation: "basic", negotiationEnabled: true, adaptation };
  await using cluster = await clusterWith({ ...profile, compressions: ["zstd", "none"] });
  const { wanted, inForce } = cluster.nodes[0].members()[0].links[0].profile;
  assert.partialDeepStrictEqual(wanted, profile);
  assert.equal(inForce.compression, "zstd");
});

clusterTest("an unknown compression is refused", async () => {
  await assert.rejects(clusterWith({ compressions: ["brotli"] }), /compressions\[0\].*"zstd"/s);
});
