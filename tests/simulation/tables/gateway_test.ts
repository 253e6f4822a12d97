// What a public gateway shows of a table, and what its `authorize` function sees.
import assert from "node:assert/strict";
import { z } from "zod";
import { defineTable } from "../../../mod.ts";
import { services } from "../../../plugin.ts";
import { inProcessGateway } from "../../../plugins/communication/gateways/in_process.ts";
import { config } from "../../../plugins/communication/gateways/public/config.ts";
import { createHost } from "../../../core/kernel/real_host.ts";
import { simulate, simulatedNode } from "../../../simulation.ts";
import { asClient } from "../../../testing.ts";

const once = { seed: 1, runs: 1, stopNodes: false };
const state = z.object({ role: z.string().trim(), likes: z.int().default(0) });
const noAdmins = { authorize: ({ input }) => input?.role !== "admin" };

async function start(sim) {
  const plugins = { file: {}, raft: { bootstrap: true } };
  return (await sim.node("a", simulatedNode({ node: { type: "sclerotia" }, plugins }))).value;
}

Deno.test("authorize sees the values that an update stores", () =>
  simulate(once, async (sim) => {
    const node = await start(sim);
    const refusals = [
      ["object", state, "permission_denied"],
      ["refined", state.refine((it) => it.likes >= 0), "permission_denied"],
      ["union", z.union([state, z.null()]), "invalid_argument"],
    ] as const;
    for (const [name, state, code] of refusals) {
      const users = defineTable(name, { state, shards: 1 });
      await node.host(users, {}, noAdmins).whenReady();
      const user = asClient(node, { name: "ada" }).session(users, "ada");
      await user.insert({ role: "guest", likes: 3 });
      await assert.rejects(user.update({ role: " admin" }), { code }, name);
      assert.deepEqual(await user.update({ role: "member" }), { role: "member", likes: 3 });
    }
  }));

Deno.test("a gateway describes no table without authorize", () =>
  simulate(once, async (sim) => {
    const node = await start(sim);
    await node.host(defineTable("open", { state, shards: 1 }), {}, noAdmins).whenReady();
    await node.host(defineTable("closed", { state, shards: 1 })).whenReady();
    const current = () => node.get(services);
    const client = { name: "ada" };
    const fetch = inProcessGateway(createHost(), current, config.parse({}), client, node.closed);
    const get = async (path: string) => await (await fetch(`http://localhost${path}`, {})).text();
    assert.match(await get("/services"), /"open"/);
    assert.doesNotMatch(await get("/services"), /"closed"/);
    assert.match(await get("/services/open"), /likes/);
    assert.match(await get("/services/closed"), /has an `authorize` function/);
  }));

Deno.test("a client that may only update does not get the record", () =>
  simulate(once, async (sim) => {
    const node = await start(sim);
    const users = defineTable("user", { state, shards: 1 });
    const authorize = ({ client, method }) => method === "update" || client.name === "ada";
    await node.host(users, {}, { authorize }).whenReady();
    await node.table(users).insert("ada", { role: "member" });
    const as = (name: string) => asClient(node, { name }).session(users, "ada");
    assert.deepEqual(await as("eve").update({}), {});
    assert.deepEqual(await as("eve").update({ likes: 1 }), {});
    assert.deepEqual(await as("ada").update({}), { role: "member", likes: 1 });
  }));
