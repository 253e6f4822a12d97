// A signal works during the deploy that adds it, however it is sent.
import assert from "node:assert/strict";
import { z } from "zod";
import { defineSession } from "../../../mod.ts";
import { scenario } from "../harness.ts";
import { Cluster, once, workflowOf } from "./fixture.ts";

const before = workflowOf({ shards: 4, signals: { go: z.null() } });
const after = workflowOf({ shards: 4, signals: { go: z.null(), note: z.string() } });
const methods = { send: { input: z.string(), output: z.void() } };
const sender = defineSession("sender", { version: 1, shards: 1, state: z.null(), methods });

const ways = {
  directly: (node, id) => node.workflow(after, id).signal("note", id),
  "in a transaction": (node, id) =>
    node.transaction((tx) => tx.workflow(after, id).signal("note", id)),
  "from a session": (node, id) => node.session(sender, "s").send(id),
};
for (const [name, send] of Object.entries(ways)) {
  scenario(`a new signal that is sent ${name} reaches runs on an old host`, once, async (sim) => {
    const [old, fresh] = (await Cluster.start(sim, "ab")).hosts.map((it) => it.value);
    old.host(before, (_, run) => run.signal("go"));
    fresh.host(after, (_, run) => run.signal("go").then(() => run.signal("note")));
    fresh.host(sender, {
      create: () => null,
      send: (id, context) => void context.workflow(after, id).signal("note", id),
    });
    await sim.run(10_000);
    const ids = [..."abcdefgh"];
    const runs = await Promise.all(ids.map((id) => fresh.workflow(after, id).start(null)));
    await Promise.all(ids.map((id) => send(fresh, id)));
    await sim.run(3000);
    await assert.rejects(runs[0].signal("typo", null), { code: "invalid_argument" });
    await Promise.all(runs.map((it) => it.signal("go", null)));
    assert.deepEqual(await Promise.all(runs.map((it) => it.result({ timeout: "10s" }))), ids);
  });
}
