import assert from "node:assert/strict";
import fc from "fast-check";
import {
  type HostState,
  nextShardMembers,
  type PlacementView,
  rankHostsEvenly,
  type ShardRecord,
  spansDatacenters,
  takeoverRank,
  wantedHosts,
  withFailureDomains,
} from "./mod.ts";

const hosts = ["a1", "a2", "a3", "b1", "b2", "c1"].map((node) => ({ node, datacenter: node[0] }));
const rankings = rankHostsEvenly(withFailureDomains([...hosts, { node: "nameless" }]), "log", 51);
const copyOn = (node: string) => ({ node, copy: hosts.findIndex((it) => it.node === node) + 1 });

function recordOf(nodes: readonly string[]): ShardRecord {
  const members = nodes.map(copyOn);
  return { version: 1, epoch: 1, lineage: 1, members, peak: 3, shards: 1, durability: "disk" };
}

function viewOf(self: string, states: Record<string, HostState>, shard = 0): PlacementView {
  const ranked = rankings[shard];
  const stateOf = (node: string) => node === self ? "up" : states[node] ?? "up";
  return { self, ranked, copies: 2, minCopies: 2, minDatacenters: 2, stateOf };
}

const state = fc.constantFrom<HostState>("up", "unknown", "stopping", "leaving", "away", "gone");
const states = fc.record(Object.fromEntries(hosts.map(({ node }) => [node, state])));

Deno.test("a primary never drops the last copy in another datacenter", () => {
  const members = fc.shuffledSubarray(hosts.map((it) => it.node), { minLength: 2 });
  fc.assert(
    fc.property(members, states, fc.nat(50), (nodes, states, shard) => {
      const view = viewOf(nodes[0], states, shard);
      fc.pre(spansDatacenters(view, nodes));
      const record = recordOf(nodes);
      const [primary, ...backups] = record.members;
      const next = nextShardMembers(view, record, primary, backups, []);
      assert.ok(spansDatacenters(view, next.map((it) => it.node)));
    }),
    { seed: 1, numRuns: 2000 },
  );
});

Deno.test("the wanted hosts span two datacenters whenever the running ones do", () => {
  fc.assert(
    fc.property(states, fc.nat(50), (states, shard) => {
      const view = viewOf("a1", states, shard);
      const isUp = (node: string) => ["up", "unknown"].includes(view.stateOf(node));
      fc.pre(spansDatacenters(view, hosts.map((it) => it.node).filter(isUp)));
      assert.ok(spansDatacenters(view, wantedHosts(view).filter(isUp)));
    }),
    { seed: 1, numRuns: 2000 },
  );
});

Deno.test("a backup that reaches only its own datacenter does not take over", () => {
  const record = recordOf(["b1", "a1", "a2"]);
  assert.equal(
    takeoverRank(viewOf("a1", { b1: "away", b2: "away", c1: "away" }), record),
    undefined,
  );
  assert.notEqual(takeoverRank(viewOf("a1", { b1: "away", b2: "away" }), record), undefined);
});
