// Configuration and calls as they were written for release 1.
import assert from "node:assert/strict";
import { z } from "zod";
import { resolveEntries } from "../../core/node/configurator.ts";
import { defineService } from "../../mod.ts";
import { catalog } from "../../plugins/catalog/mod.ts";
import { createTestCluster, type TestNodeOptions } from "../../testing.ts";
import { clusterTest } from "../harness/leaks.ts";

const services = {
  directoryInterval: "3s",
  recordTtl: "1m",
  maxRecords: 1_000_000,
  maxDirectoryBytes: 65_536,
};

async function withWarnings(size: number, options: TestNodeOptions = {}) {
  const warnings: string[] = [];
  const log: TestNodeOptions["log"] = (level, text) =>
    void (level === "warn" && warnings.push(text));
  const cluster = await createTestCluster(size, { node: () => ({ ...options, log }) });
  return Object.assign(cluster, { warnings });
}

Deno.test("old keys of services set their successors, unless those are set too", async () => {
  const entries = await resolveEntries(
    catalog,
    { plugins: { services, spores: { ttl: "2m" } } },
    ".",
  );
  const configOf = (id: string) => entries.find((it) => it.id === id)!.config;
  assert.deepEqual(configOf("latent"), { interval: "3s" });
  assert.deepEqual(configOf("spores"), { ttl: "2m", maxRecords: 500_000, maxBytes: 262_144 });
});

clusterTest("each old key gets one warning that names its replacement", async () => {
  await using cluster = await withWarnings(1, {
    plugins: { services, peers: { linksPerPeer: 64 } },
  });
  await cluster.nodes[0].reconfigure({ plugins: { round_robin: false } });
  assert.deepEqual(cluster.warnings, [
    "plugins.services.directoryInterval is deprecated: use plugins.latent.interval.",
    "plugins.services.recordTtl is deprecated: use plugins.spores.ttl.",
    "plugins.services.maxRecords is deprecated: use plugins.spores.maxRecords.",
    "plugins.services.maxDirectoryBytes is deprecated: use plugins.spores.maxBytes.",
  ]);
});

clusterTest("a wrong value of an old key is reported under that key alone", async () => {
  const error = await withWarnings(1, { plugins: { services: { recordTtl: "soon" } } }).catch((
    it,
  ) => it);
  assert.match(error.message, /services\.recordTtl/);
  assert.doesNotMatch(error.message, /spores/);
});

clusterTest("a profile with all the old keys is negotiated", async () => {
  const adaptation = { base: "minimal", strategy: "latency-based", fallback: "standard" } as const;
  const profile = { validation: "basic", negotiationEnabled: true, adaptation } as const;
  const profiles = {
    "sclerotia-sclerotia": { ...profile, compressions: ["brotli", "zstd", "none"] },
  };
  await using cluster = await withWarnings(2, { profiles });
  const { wanted, inForce } = cluster.nodes[0].members()[0].links[0].profile;
  assert.partialDeepStrictEqual(wanted, profile);
  assert.equal(inForce.compression, "zstd");
  assert.match(cluster.warnings[0], /compressions: only zstd, lz4, snappy and none are supported/);
});

clusterTest("remove with a reason disconnects and warns, and the node may come back", async () => {
  await using cluster = await withWarnings(2);
  const [a, b] = cluster.nodes;
  assert.equal(await a.cluster.remove(b.id, "maintenance"), undefined);
  assert.deepEqual((await b.cluster.join(a.addresses)).map(({ id }) => id), [a.id]);
  await cluster.linked();
  await a.cluster.remove(b.id, "again");
  assert.equal(cluster.warnings.filter((it) => it.includes("use cluster.disconnect")).length, 1);
});

clusterTest("the directory's metrics count records of services, and no other spores", async () => {
  await using cluster = await createTestCluster(2, { node: () => ({ plugins: { raft: false } }) });
  const [a, b] = cluster.nodes;
  const methods = { get: { input: z.null(), output: z.null() } };
  const echo = defineService("echo", { version: 1, methods });
  a.serve(echo, { get: () => null });
  await b.client(echo).get(null);
  const { communication, topology } = b.metrics();
  assert.ok(communication.directory_records_accepted > 0);
  assert.ok(communication.directory_records_accepted < topology.spores_merged);
  assert.equal(communication.directory_records_rejected, 0);
  assert.equal(communication.directory_records_dropped, 0);
});
