import assert from "node:assert/strict";
import {
  nextShardMembers,
  rankHostsEvenly,
  type ShardHost,
  wantedHosts,
  withFailureDomains,
} from "./mod.ts";

const settings = { self: "a1", copies: 3, minCopies: 2, stateOf: () => "up" as const };

/** A node's first letter is its label, and "_" stands for none. */
function hostsOf(label: keyof ShardHost, nodes: string): ShardHost[] {
  const labelOf = (node: string) => node[0] === "_" ? undefined : node[0];
  return withFailureDomains(nodes.split(" ").map((node) => ({ node, [label]: labelOf(node) })));
}

function place(hosts: readonly ShardHost[]): string[][] {
  return rankHostsEvenly(hosts, "log", 32).map((ranked) => wantedHosts({ ...settings, ranked }));
}

for (const label of ["datacenter", "rack"] as const) {
  Deno.test(`a missing ${label} neither attracts copies nor stands in for a known one`, () => {
    for (const nodes of ["a1 a2 a3 a4 a5 _1", "a1 _1 _2 _3 _4 _5", "a1 a2 a3 b1 b2 b3 _1"]) {
      const copies = Map.groupBy(place(hostsOf(label, nodes)).flat(), (it) => it);
      assert.ok(copies.values().every((it) => it.length <= 18), nodes);
    }
    for (const nodes of place(hostsOf(label, "a1 a2 b1 b2 _1 _2"))) {
      assert.match(nodes.toSorted().join(), /a.*b/);
    }
  });
}

Deno.test("one machine places shards as if it had no name", () => {
  const hosts = [..."abcdef"].map((node, at) => ({ node, rack: `r${at % 2}`, machine: "laptop" }));
  const unnamed = hosts.map((it) => ({ ...it, machine: undefined }));
  assert.deepEqual(place(withFailureDomains(hosts)), place(withFailureDomains(unnamed)));
});

Deno.test("the last copy on another machine is replaced at once, and stays until then", () => {
  const ranked = hostsOf("machine", "a1 b1 a2 a3 b2");
  const stateOf = (node: string) => node === "b1" ? "away" : "up";
  assert.deepEqual(wantedHosts({ ...settings, ranked, stateOf }), ["a1", "b2", "a2"]);

  const a1 = { node: "a1", copy: 1 };
  const a2 = { node: "a2", copy: 2 };
  const a3 = { node: "a3", copy: 3 };
  const b2 = { node: "b2", copy: 4 };
  const record = {
    version: 1,
    epoch: 1,
    lineage: 1,
    members: [a1, a3, b2],
    peak: 3,
    shards: 1,
    durability: "disk",
  } as const;
  assert.deepEqual(nextShardMembers({ ...settings, ranked }, record, a1, [a3, b2], [a2]), [
    a1,
    a2,
    b2,
  ]);
});
