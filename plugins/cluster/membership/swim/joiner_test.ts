import assert from "node:assert/strict";
import type { DiscoveredNode, Discovery } from "../../../../core/contracts/discovery.ts";
import { FakeHost } from "../../../../tests/doubles/kernel.ts";
import { defaultGossipPort } from "./advertised_address.ts";
import { type Candidates, candidatesNow, candidatesOf, followSource } from "./joiner.ts";
import type { LinkInfo, PeerInfo } from "../../../../core/contracts/peers.ts";

Deno.test("a node gossips where its source says, else beside where it takes links", () => {
  const told = { addresses: ["x:1"], metadata: { gossip: "y:2" } };
  assert.deepEqual(candidatesOf(told, defaultGossipPort), { told: ["y:2"], guessed: [] });
  const addresses = [
    "tls://10.0.0.1:7000",
    "quic://10.0.0.1:7001",
    "[fd00::1]:7000",
    "odd",
    ":7000",
    "far:65000",
  ];
  const beside = candidatesOf({ addresses }, defaultGossipPort);
  assert.deepEqual(beside.told, []);
  assert.deepEqual(beside.guessed, [
    "10.0.0.1:7946",
    "10.0.0.1:7947",
    "[fd00::1]:7946",
  ]);
  assert.deepEqual(candidatesOf({ addresses }, () => 7946).guessed, [
    "10.0.0.1:7946",
    "[fd00::1]:7946",
    "far:7946",
  ]);
});

Deno.test("a source is followed without this node itself", async () => {
  const host = new FakeHost();
  const lists: DiscoveredNode[][] = [
    [{ id: "self", addresses: ["s:1"] }, { id: "b", addresses: ["b:1"] }, {
      addresses: ["b:2"],
      metadata: { gossip: "b:3" },
    }],
    [{ addresses: ["c:1"] }],
  ];
  const source: Discovery = {
    id: "fake",
    discover: () => Promise.resolve([]),
    async *watch() {
      yield* lists;
    },
    register: () => Promise.resolve({ [Symbol.asyncDispose]: () => Promise.resolve() }),
  };
  const seen: Candidates[] = [];
  const found = (candidates: Candidates) => void seen.push(candidates);
  using _following = followSource({ host, source, self: "self", gossipPort: () => 7946, found });
  await host.barrier();
  assert.deepEqual(seen, [
    { told: ["b:3"], guessed: ["b:7946"] },
    { told: [], guessed: ["c:7946"] },
  ]);
});

const link = {} as LinkInfo;

function peer(id: string, change: Partial<PeerInfo> = {}): PeerInfo {
  return {
    cluster: "test",
    type: "sclerotia",
    version: "",
    generation: 1,
    state: "alive",
    health: "healthy",
    addresses: [`tls://${id}:7000`],
    links: [link],
    lastSeen: 0,
    id,
    ...change,
  };
}

function candidates(
  peers: readonly PeerInfo[],
  states: Record<string, "alive" | "suspect" | "dead" | "left"> = {},
  guessed: readonly string[] = [],
) {
  const found = [{ told: ["source:1"], guessed }];
  const stateOf = (id: string) => states[id];
  return candidatesNow({ peers, found, stateOf, gossipPort: defaultGossipPort });
}

Deno.test("a linked peer is looked for where its hello says, and where it may be only without that", () => {
  const peers = [peer("a", { gossipAddress: "a:9" }), peer("b"), peer("unlinked", { links: [] })];
  assert.deepEqual(candidates(peers), { told: ["source:1", "a:9"], guessed: ["b:7946"] });
});

Deno.test("nothing is guessed about addresses of who is a member, said where it gossips, or never does", () => {
  const peers = [
    peer("member"),
    peer("said", { gossipAddress: "said:9" }),
    peer("hyphae", { type: "hyphae" }),
    peer("gone", { gossipAddress: "gone:9" }),
  ];
  const states = { member: "alive", gone: "left" } as const;
  const guesses = ["member:7946", "said:7946", "hyphae:7946", "unknown:7946"];
  assert.deepEqual(candidates(peers, states, guesses), {
    told: ["source:1", "said:9"],
    guessed: ["unknown:7946"],
  });
});

Deno.test("a member that was given up is looked for again once it is linked", () => {
  const back = peer("a", { gossipAddress: "a:9" });
  assert.deepEqual(candidates([back], { a: "dead" }).told, ["source:1", "a:9"]);
  assert.deepEqual(candidates([back], { a: "suspect" }).told, ["source:1"]);
});

Deno.test("of many strangers a few are tried", () => {
  const peers = Array.from(
    { length: 100 },
    (_, at) => peer(`p${at}`, { gossipAddress: `p${at}:9` }),
  );
  assert.equal(candidates(peers).told.length, 1 + 16);
});
