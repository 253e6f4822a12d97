import assert from "node:assert/strict";
import type { CoordinationStatus } from "../../../../core/contracts/coordination.ts";
import type { Member } from "../../../../core/contracts/membership.ts";
import { createHost } from "../../../../core/kernel/real_host.ts";
import { Roster } from "../enrolment/roster.ts";
import { Departures, maxChecked } from "./departures.ts";

/** The sclerotium `s-0`, in a namespace that has no objects at first. */
function setUp() {
  const world = {
    members: new Map<string, Member>(),
    objects: new Map<string, object>(),
    enrolled: new Set<string>(),
    voters: [] as string[],
    handoverProblem: undefined as string | undefined,
    onRequest: (): unknown => undefined,
    add(id: string, state: string, type = "rhizomorph", tags: object = { pod: "" }) {
      world.members.set(id, { id, state, tags, node: { type } } as Member);
    },
    sweep: () => departures.sweep(new AbortController().signal),
  };
  const host = createHost({ log: () => {} });
  const roster = new Roster({
    host,
    self: "s-0",
    peers: { link: () => undefined },
    memberships: [{
      members: () => [...world.members.values()],
      member: (id) => world.members.get(id),
      forceLeave: (id) => Promise.resolve(void world.members.delete(id)),
    }],
    records: [{ enrolled: () => [...world.enrolled], forget: (id) => world.enrolled.delete(id) }],
    isWorkload: (tags) => "pod" in tags,
  });
  const departures: Departures = new Departures({
    host,
    roster,
    api: {
      get<T>(resource: string, name: string) {
        world.onRequest();
        return Promise.resolve(world.objects.get(`${resource}/${name}`) as T);
      },
    },
    self: "s-0",
    groups: [{
      status: () =>
        Promise.resolve({ voters: world.voters, learners: [] } as unknown as CoordinationStatus),
    }],
    holders: [{
      release(node) {
        if (!world.handoverProblem) world.voters = world.voters.filter((it) => it !== node);
        return Promise.resolve(world.handoverProblem);
      },
    }],
  });
  return world;
}

Deno.test("only a node that is down, is a pod, and has no pod any more is forgotten", async () => {
  const world = setUp();
  world.add("alive", "alive");
  world.add("suspect", "suspect");
  world.add("machine", "dead", "rhizomorph", {});
  world.add("other-0", "dead", "sclerotia");
  world.add("restarting", "dead");
  world.objects.set("pods/restarting", { status: { phase: "Running" } });
  const kept = [...world.members.keys()];
  world.add("killed", "dead");
  world.add("stopped", "left");
  world.enrolled = new Set(["alive", "killed", "never-started"]);
  await world.sweep();
  assert.deepEqual([...world.members.keys()], kept);
  assert.deepEqual([...world.enrolled], ["alive"]);
});

Deno.test("a node that returns while its pod is being read stays", async () => {
  const world = setUp();
  world.add("back", "dead");
  world.onRequest = () => world.add("back", "alive");
  await world.sweep();
  assert.ok(world.members.has("back"));
});

Deno.test("a sweep sends a bounded number of requests, and none while all nodes are up", async () => {
  const world = setUp();
  let requests = 0;
  world.onRequest = () => requests++;
  world.add("s-1", "alive", "sclerotia");
  world.voters = ["s-0", "s-1"];
  await world.sweep();
  assert.equal(requests, 0);
  for (let n = 0; n < maxChecked + 50; n++) world.add(`w${n}`, "dead");
  await world.sweep();
  assert.equal(requests, maxChecked);
  await world.sweep();
  assert.equal(world.members.size, 1);
});

Deno.test("a sclerotium is released only if the StatefulSet no longer wants it", async () => {
  const world = setUp();
  world.voters = ["s-0", "s-1", "s-2"]; // Gossip knows only one of them.
  world.add("s-2", "dead", "sclerotia");
  const sweepWith = async (spec: object | undefined) => {
    if (spec !== undefined) world.objects.set("statefulsets/s", { spec });
    await world.sweep();
    return [world.voters.length, world.members.size];
  };
  for (const spec of [undefined, { replicas: 3 }, { replicas: 0 }]) {
    assert.deepEqual(await sweepWith(spec), [3, 1]);
  }
  world.handoverProblem = "no quorum";
  assert.deepEqual(await sweepWith({ replicas: 2 }), [3, 1]);
  world.handoverProblem = undefined;
  assert.deepEqual(await sweepWith({ replicas: 2 }), [2, 0]);
  assert.deepEqual(await sweepWith({ replicas: 1 }), [1, 0]);
});
