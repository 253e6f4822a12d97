import assert from "node:assert/strict";
import fc from "fast-check";
import { hasRoom, nextMembers, type PlacedMember, quorumByDatacenter } from "./mod.ts";

function member(id: number, datacenter: string, rack: string): PlacedMember {
  const health = { isCaughtUp: true, silentMs: 0, isGone: false };
  const [votes, leads] = [id === 0, id === 0];
  return {
    id,
    node: `n${id}`,
    votes,
    leads,
    datacenter,
    place: `${datacenter}/${rack}`,
    ...health,
  };
}

/** Offers the nodes to the group, in order and again, until nothing changes. */
function settle(
  nodes: readonly PlacedMember[],
  voters: number,
  { isConfigured = false, members = nodes.slice(0, 1) } = {},
): readonly PlacedMember[] {
  const policy = { voters, isConfigured, replaceAfterMs: 1000 };
  for (let steps = 0; steps < 100; steps++) {
    const next = nextMembers(members, policy);
    const newcomer = nodes.find((it) =>
      !members.some(({ id }) => id === it.id) && hasRoom(members, policy, it)
    );
    if (next === undefined && newcomer === undefined) return members;
    members = next ? [...next] : [...members, newcomer!];
    assert.ok(members[0].id === 0 && members[0].votes, "the leader keeps its vote");
  }
  assert.fail("the membership does not settle");
}

Deno.test("in any order of arrival, voters end up surviving the loss of any of three datacenters", () => {
  const places = ["a", "b", "c"].flatMap((dc) => ["1", "1", "2", "3"].map((rack) => [dc, rack]));
  const arrivals = fc.shuffledSubarray(places, { minLength: places.length });
  fc.assert(
    fc.property(arrivals, fc.constantFrom(3, 5, 7), (order, count) => {
      const members = settle(order.map(([dc, rack], id) => member(id, dc, rack)), count);
      const voters = members.filter((it) => it.votes);
      assert.equal(voters.length, count);
      assert.deepEqual(quorumByDatacenter(voters).map((it) => it.survivesLoss), [true, true, true]);
    }),
    { seed: 1, numRuns: 300 },
  );
});

Deno.test("five voters in 3 + 1 + 1 datacenters become three only if that is configured", () => {
  const arrivals = fc.shuffledSubarray(["a", "a", "a", "b", "c"], { minLength: 5 });
  const survives = (members: readonly PlacedMember[]) =>
    quorumByDatacenter(members.filter((it) => it.votes)).map((it) => it.survivesLoss);
  fc.assert(
    fc.property(arrivals, (order) => {
      const nodes = order.map((dc, id) => member(id, dc, `${id}`));
      const members = [...settle(nodes, 5)];
      assert.deepEqual(survives(members), [false, true, true]);
      assert.deepEqual(settle(nodes, 3, { members }), members);
      const fewer = settle(nodes, 3, { members, isConfigured: true });
      assert.deepEqual(survives(fewer), [true, true, true]);
    }),
    { seed: 1 },
  );
});

Deno.test("voters of one datacenter spread over its racks", () => {
  const racks = ["1", "1", "1", "1", "1", "2", "3"];
  const members = settle(racks.map((rack, id) => member(id, "a", rack)), 3);
  assert.deepEqual(members.filter((it) => it.votes).map((it) => it.place).sort(), [
    "a/1",
    "a/2",
    "a/3",
  ]);
});

Deno.test("no voter is swapped while another one lags", () => {
  const voters = [0, 1, 2].map((id) => ({ ...member(id, "a", "1"), votes: true }));
  const learner = member(3, "a", "2");
  const policy = { voters: 3, replaceAfterMs: 1000 };
  assert.notEqual(nextMembers([...voters, learner], policy), undefined);
  voters[1].isCaughtUp = false;
  assert.equal(nextMembers([...voters, learner], policy), undefined);
});

Deno.test("a voter that is down counts against the other datacenters, and unknown ones are listed", () => {
  const voters = [
    { node: "a", datacenter: "ams", isCaughtUp: true },
    { node: "b", datacenter: "nyc", isCaughtUp: true },
    { node: "c", datacenter: undefined, isCaughtUp: false },
  ];
  assert.deepEqual(quorumByDatacenter(voters), [
    { name: "ams", voters: ["a"], survivesLoss: false },
    { name: "nyc", voters: ["b"], survivesLoss: false },
    { voters: ["c"], survivesLoss: true },
  ]);
  assert.deepEqual(quorumByDatacenter(voters.slice(2)), []);
});

Deno.test("in any order of arrival, voters end up surviving the loss of any of three machines", () => {
  const arrivals = fc.constantFrom("aaabc", "aaaaaaaabc", "aaaabbbbcccc", "aaaabcd")
    .chain((it) => fc.shuffledSubarray([...it], { minLength: it.length }));
  fc.assert(
    fc.property(arrivals, fc.boolean(), (order, isOneRack) => {
      const nodes = order.map((machine, id) => ({
        ...member(id, "", isOneRack ? "" : `${id}`),
        machine,
      }));
      const voters = settle(nodes, 5).filter((it) => it.votes);
      const groups = Map.groupBy(voters, (it) => it.machine);
      assert.ok(groups.values().every((it) => 2 * it.length < voters.length));
    }),
    { seed: 1, numRuns: 300 },
  );
});

Deno.test("no machine gets the majority while a member is down and its machine is unknown", () => {
  const nodes = [..."abcccc"].map((machine, id) => ({ ...member(id, "", `${id}`), machine }));
  const members = settle(nodes, 5);
  for (const down of members.filter((it) => it.machine === "b" || !it.votes)) {
    const seen = members.map((it) =>
      it === down ? { ...it, machine: undefined, isCaughtUp: false } : it
    );
    assert.equal(nextMembers(seen, { voters: 5, replaceAfterMs: 1000 }), undefined);
  }
});
