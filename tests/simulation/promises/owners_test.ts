// The guarantees that are no kind of work, for a program and for a user's plugin.
import assert from "node:assert/strict";
import { z } from "zod";
import { defineMessage, defineService, defineTable, type Node } from "../../../mod.ts";
import { simulatedNode, type Simulation } from "../../../simulation.ts";
import { scenario } from "../harness.ts";
import plugin, { application } from "./user_plugin.ts";

const options = { seeds: 1, runs: 1, stopNodes: false };
const ledger = defineService("ledger", {
  version: 1,
  methods: { write: { input: z.string(), output: z.void() } },
});
const entry = defineMessage("custom.entry", z.string(), z.void());
const notes = defineTable("note", { shards: 1, state: z.object({ views: z.int() }) });

async function startNodes(sim: Simulation, ids: readonly string[]): Promise<Node[]> {
  const nodes: Node[] = [];
  for (const id of ids) {
    const plugins = {
      static: { seeds: ["a:7000"] },
      file: {},
      raft: { bootstrap: id === "a" },
      "replication-log": { copies: ids.length },
      replication: { tracking: "comparison" },
      application: { use: plugin },
    };
    nodes.push((await sim.node(id, simulatedNode({ plugins }))).value);
  }
  await sim.run(20_000);
  return nodes;
}

const owners: Record<string, (node: Node) => Node> = {
  program: (node) => node,
  plugin: (node) => node.get(application).methods,
};

for (const [owner, of] of Object.entries(owners)) {
  scenario(`a ${owner}'s handlers refuse a stale fencing token`, options, async (sim) => {
    const [node] = await startNodes(sim, ["a"]);
    const written: string[] = [];
    const write = (text: string): void => void written.push(text);
    of(node).serve(ledger, { write });
    of(node).handle(entry, write);
    const old = await of(node).lock("ledger");
    await old.release();
    const { fence } = await of(node).lock("ledger");
    await node.client(ledger).write("call", fence);
    await node.request("a", entry, "request", fence);
    await assert.rejects(node.client(ledger).write("late", old.fence), { code: "lease_lost" });
    await assert.rejects(node.request("a", entry, "late", old.fence), { code: "lease_lost" });
    assert.deepEqual(written, ["call", "request"]);
  });

  scenario(`a ${owner}'s service can require a quorum`, options, async (sim) => {
    const [a] = await startNodes(sim, ["a", "b", "c"]);
    of(a).serve(ledger, { write() {} }, { requires: "quorum" });
    await a.client(ledger).write("with the majority");
    sim.partition(["a"], ["b", "c"]);
    await sim.run(30_000);
    await assert.rejects(a.client(ledger).write("alone"), { code: "no_quorum" });
  });

  scenario(
    `a ${owner}'s service is refused if its options would not apply`,
    options,
    async (sim) => {
      const [node] = await startNodes(sim, ["a"]);
      const handlers = { write() {} };
      const misplaced = () => of(node).serve(ledger, { ...handlers, authorize: () => false });
      assert.throws(misplaced, { code: "invalid_argument", message: /among the handlers/ });
      const unknown = () => of(node).serve(ledger, handlers, { requires: "majority" });
      assert.throws(unknown, { code: "invalid_argument", message: /must be "quorum"/ });
    },
  );

  scenario(`a drained node gives up its ${owner}'s leadership`, options, async (sim) => {
    const nodes = await startNodes(sim, ["a", "b", "c"]);
    const lead = ({ signal }) => new Promise((end) => signal.addEventListener("abort", end));
    const candidacies = nodes.map((node) => of(node).elect("poller", lead));
    const leader = () => candidacies.findIndex((it) => it.elected);
    await sim.until(() => leader() >= 0, 10_000);
    const first = leader();
    await nodes[first].drain();
    assert.equal(candidacies[first].elected, false);
    await sim.until(() => leader() >= 0, 10_000);
    assert.notEqual(leader(), first);
  });

  scenario(
    `a reload keeps the plugin of a ${owner}'s locks and cron jobs`,
    options,
    async (sim) => {
      const plugins = { file: {}, raft: { bootstrap: true }, application: { use: plugin } };
      const { value: node } = await sim.node("a", simulatedNode({ plugins }));
      of(node).cron("report", "0 0 1 1 *", {}, () => {});
      await of(node).lock("ledger");
      const without = {
        "application": false,
        "mycnet.backups": false,
        "mycnet.cron": false,
        "mycnet.locks": false,
      };
      const { pending } = await node.reconfigure({ plugins: without });
      assert.deepEqual(pending.map(({ reason }) => reason).sort(), [
        '"mycnet.cron" holds cron jobs',
        '"mycnet.locks" holds locks',
      ]);
    },
  );

  scenario(`a ${owner} updates, lists and changes the records of a table`, options, async (sim) => {
    const [node] = await startNodes(sim, ["a"]);
    of(node).host(notes);
    const table = of(node).table(notes);
    await table.insert("first", { views: 0 });
    const addView = () => table.update("first", ({ views }) => ({ views: views + 1 }));
    await Promise.all([addView(), addView()]);
    assert.deepEqual(await table.get("first"), { views: 2 });
    assert.equal(await of(node).sessions(notes).count(), 1);
    assert.deepEqual((await Array.fromAsync(table.list())).map(({ key }) => key), ["first"]);
  });

  scenario(`what a ${owner} registers for a region ends with its term`, options, async (sim) => {
    const [node] = await startNodes(sim, ["a"]);
    const hosted = of(node).hostRegion("book", { bytes: 4096 }, () => {
      of(node).serve(ledger, { write() {} });
      of(node).handle(entry, () => {});
    });
    await sim.until(() => hosted.isPrimary, 10_000);
    await node.request("a", entry, "in the term");
    await hosted[Symbol.asyncDispose]();
    assert.equal(node.route("ledger"), undefined);
    await assert.rejects(node.request("a", entry, "after it"), { code: "unhandled" });
  });
}

scenario("a change of a plugin waits while its cron job runs", options, async (sim) => {
  const [node] = await startNodes(sim, ["a"]);
  const run = Promise.withResolvers<void>();
  let hasStarted = false;
  owners.plugin(node).cron("report", "* * * * *", {}, () => {
    hasStarted = true;
    return run.promise;
  });
  await sim.until(() => hasStarted, 70_000);
  const changed = { plugins: { application: { use: plugin, config: { setupMs: 1 } } } };
  const { pending } = await node.reconfigure(changed);
  assert.deepEqual(pending.map(({ reason }) => reason), [
    '"application" holds a run of the cron job "report"',
  ]);
  run.resolve();
  await sim.run(1000);
  assert.deepEqual((await node.reconfigure(changed)).pending, []);
});
