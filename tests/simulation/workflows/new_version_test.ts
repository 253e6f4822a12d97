// A start of a version that no host has yet is stored, waits, and blocks nothing else.
import assert from "node:assert/strict";
import { z } from "zod";
import { defineSession } from "../../../mod.ts";
import { scenario } from "../harness.ts";
import { Cluster, once, sleep, test, workflowOf } from "./fixture.ts";

const input = z.object({ size: z.int().default(7) });
const [v1, v2, v3] = [1, 2, 3].map((version) => workflowOf({ version, input, shards: 1 }));
const methods = { send: { input: z.int(), output: z.void() } };
const sender = defineSession("sender", { version: 1, shards: 1, state: z.null(), methods });
const body = async ({ size }, run) => [size, await run.signal("go")];

function hostSender(node) {
  node.host(sender, {
    create: () => null,
    send(version, { key, workflow }) {
      workflow([v1, v2][version - 1], key).signal("go", version, { start: { input: {} } });
    },
  });
}

const ways = {
  async directly(node, definition, id) {
    const run = await node.workflow(definition, id).start({});
    await run.signal("go", definition.workflow.version);
  },
  async "in transactions"(node, definition, id) {
    await node.transaction((tx) => tx.workflow(definition, id).start({}));
    await node.transaction((tx) =>
      tx.workflow(definition, id).signal("go", definition.workflow.version)
    );
  },
  "from a session": (node, definition, id) =>
    node.session(sender, id).send(definition.workflow.version),
};
for (const [name, send] of Object.entries(ways)) {
  for (const next of [v2, v3]) {
    const { version } = next.workflow;
    test(`version 2 is started ${name}, and waits for version ${version}`, async (t) => {
      t.node.host(v1, body);
      hostSender(t.node);
      await send(t.node, v2, "r");
      await send(t.node, v1, "later");
      assert.deepEqual(await t.node.workflow(v1, "later").result({ timeout: "5s" }), [7, 1]);
      assert.match((await t.until("blocked")).reason, /does not host version 2/);
      t.node.host(next, body);
      assert.deepEqual(await t.run.result({ timeout: "5s" }), [7, 2]);
      assert.deepEqual((await t.node.workflows(v1).status()).versions, {});
    });
  }
}

test("a run that waits for its version can be cancelled", async (t) => {
  t.node.host(v1, body);
  await t.node.workflow(v2, "r").start({});
  await t.until("blocked");
  await t.run.cancel();
  await t.until("cancelled");
});

scenario("transactions do not wait for the move to a newer host", once, async (sim) => {
  const hostsOf = (parts) => workflowOf({ shards: 4, ...parts });
  const [old, fresh] = (await Cluster.start(sim, "ab")).hosts.map((it) => it.value);
  const withNote = hostsOf({ signals: { go: z.any(), note: z.string() } });
  const ask = (run) => run.step("ask", () => sleep(45_000), { attempts: 1 });
  old.host(
    hostsOf({ signals: { go: z.any() } }),
    (_, run) => ask(run).then(() => run.signal("go")),
  );
  fresh.host(withNote, (_, run) => ask(run).then(() => run.signal("note")));
  await sim.run(10_000);
  const ids = [..."abcdefgh"];
  for (const id of ids) await fresh.workflow(withNote, id).start(null);
  const second = hostsOf({ version: 2 });
  fresh.host(second, () => "second");
  await Promise.all(ids.map((id) =>
    fresh.transaction(async (tx) => {
      await tx.workflow(withNote, id).signal("note", id);
      await tx.workflow(second, `${id}2`).start(null);
    })
  ));
  for (const id of ids) {
    assert.equal(await fresh.workflow(withNote, id).result({ timeout: "2m" }), id);
    assert.equal(await fresh.workflow(second, `${id}2`).result({ timeout: "2m" }), "second");
  }
});
