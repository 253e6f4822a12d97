// `authorize` while only some servers have it, and after a rollback.
import assert from "node:assert/strict";
import { z } from "zod";
import { defineTable, defineWorkflow } from "../../../mod.ts";
import { simulate, simulatedNode } from "../../../simulation.ts";
import { asClient } from "../../../testing.ts";
import { hostAll, requests, room } from "./guarded_app.ts";

const once = { seed: 1, runs: 1, stopNodes: false };
const onlyAda = ({ client }) => client.name === "ada";
const denied = { code: "permission_denied" };
const unchecked = { code: "unavailable", message: /has an `authorize` function/ };

function start(sim, id, app, type = "sclerotia") {
  const raft = type === "sclerotia" && { raft: { bootstrap: id === "a" } };
  const plugins = { static: { seeds: ["a:7000"] }, file: {}, ...raft };
  return sim.node(id, async (host, context) => {
    const node = await simulatedNode({ node: { type }, plugins })(host, context);
    app(node);
    return node;
  });
}

Deno.test("requests go to the one server with authorize, and to none after a rollback", () =>
  simulate(once, async (sim) => {
    let rule;
    const a = await start(sim, "a", hostAll);
    await start(sim, "b", hostAll);
    await sim.run(5000);
    const keys = ["k1", "k2", "k3", "k4"];
    for (const key of keys) await a.value.session(room, key).say(1);
    const as = (name) => asClient(a.value, { name });
    await assert.rejects(async () => await requests.session(as("bob"), "k1"), unchecked);

    rule = onlyAda;
    await start(sim, "c", (node) => hostAll(node, rule));
    await sim.run(5000);
    for (const [kind, request] of Object.entries(requests)) {
      for (const key of keys) {
        await assert.rejects(async () => await request(as("bob"), key), denied, kind);
        await request(as("ada"), key);
      }
    }

    rule = undefined;
    await sim.run(10_000);
    for (const id of ["a", "b", "c"]) await sim.crash(id);
    for (const id of ["c", "b", "a"]) await sim.restart(id);
    await assert.rejects(async () => await requests.call(as("bob")));
    await sim.run(8000);
    for (const kind of ["call", "session", "run"]) {
      await assert.rejects(async () => await requests[kind](as("bob"), "k5"), unchecked, kind);
    }
    assert.equal(await a.value.session(room, "k1").whoAmI(), undefined);
  }));

Deno.test("without requireAuthorize, a server with a rule gets all requests, and a table needs one", () =>
  simulate(once, async (sim) => {
    const { value: a } = await start(sim, "a", hostAll);
    const notes = defineTable("note", { state: z.object({}), shards: 1 });
    await a.host(notes).whenReady();
    await sim.run(5000);
    const bob = asClient(a, { name: "bob" }, { requireAuthorize: false });
    await requests.call(bob, "k");
    await requests.session(bob, "k");
    await assert.rejects(async () => await bob.session(notes, "k").put({}), unchecked);
    await start(sim, "b", (node) => hostAll(node, onlyAda));
    await sim.run(5000);
    for (const request of [requests.call, requests.call, requests.session]) {
      await assert.rejects(async () => await request(bob, "k"), denied);
    }
  }));

Deno.test("requireAuthorize refuses a name without a rule, and a start that the newest cannot judge", () =>
  simulate(once, async (sim) => {
    const flow = (version, input) => defineWorkflow("order", { version, input });
    const older = flow(1, z.union([z.int(), z.string()]));
    const { value: node } = await start(sim, "a", hostAll);
    node.host(older, () => {}, { authorize: ({ input }) => input !== 7 });
    await node.host(flow(2, z.int()), () => {}, { authorize: ({ input }) => input <= 100 })
      .whenReady();
    const ada = { name: "ada", claims: { role: "agent" } };
    const described = { ...ada, typedClaims: ada.claims };
    const lax = asClient(node, ada, { requireAuthorize: false });
    const strict = asClient(node, ada);
    for (const request of [requests.call, requests.session]) {
      assert.deepEqual(await request(lax, "k"), described);
      await assert.rejects(async () => await request(strict, "k"), unchecked);
    }
    for (const input of [7, 5000]) {
      await assert.rejects(lax.workflow(older, "a").start(input), denied);
    }
    await strict.workflow(older, "a").start(5);
    await assert.rejects(strict.workflow(older, "b").start("5000"), denied);
    await lax.workflow(older, "b").start("5000");
  }));
