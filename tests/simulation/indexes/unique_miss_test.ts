// A missing claim proves that a value is unused only to the newest code.
import assert from "node:assert/strict";
import { z } from "zod";
import { defineSession } from "../../../mod.ts";
import { scenario } from "../harness.ts";
import { ProgramCluster } from "../sessions/program.ts";

const typeOf = (stateVersion, field) =>
  defineSession("user", {
    version: 1,
    stateVersion,
    shards: 4,
    state: z.object({ [field]: z.string(), visits: z.int() }),
    methods: {
      set: { input: z.string(), output: z.void() },
      visit: { input: z.void(), output: z.void() },
    },
    indexes: { byEmail: { on: [field], unique: true } },
  });
const v1 = typeOf(1, "email");
const v2 = typeOf(2, "mail");
const program = (type, field, more = {}) => (node) =>
  node.host(type, {
    create: () => ({ [field]: "", visits: 0 }),
    set: (to, { state }) => void (state[field] = to),
    visit: (_, { state }) => void state.visits++,
    ...more,
  });

scenario("older code is not told that a user is missing after a field's rename", {
  seeds: 1,
  runs: 1,
}, async (sim) => {
  const cluster = await ProgramCluster.start(sim, "a", program(v1, "email"));
  await cluster.node("a").session(v1, "ann").set("ann@x");
  await cluster.deploy(
    "a",
    program(v2, "mail", { migrate: (old) => ({ mail: old.email, visits: old.visits }) }),
  );
  const node = cluster.node("a");
  await node.session(v2, "ann").visit();
  await sim.run(5000);
  const found = await node.sessions(v1).index("byEmail", { email: "ann@x" }).first({
    timeout: "2s",
  }).catch((it) => it.message);
  assert.match(found, /has sessions of state version 2/);
});
