// Undo restores what it reports: timers, all sessions but a busy one, and only converted states.
import assert from "node:assert/strict";
import { z } from "zod";
import { defineSession } from "../../../mod.ts";
import { scenario } from "../harness.ts";
import { once } from "./fixture.ts";
import { ProgramCluster } from "./program.ts";

const method = { input: z.void(), output: z.void() };
const plan = defineSession("plan", {
  version: 1,
  shards: 2,
  history: "7d",
  state: z.object({ bills: z.int() }),
  methods: { start: method, bill: method, cancelLater: method, cancel: method, render: method },
});

async function startPlans(sim) {
  const cluster = await ProgramCluster.start(sim, "a", (node) =>
    node.host(plan, {
      create: () => ({ bills: 0 }),
      start: (_, { setTimer }) => setTimer("bill", { method: "bill", every: "1m" }),
      bill: (_, { state }) => void state.bills++,
      cancelLater: (_, { setTimer }) => setTimer("cancel", { method: "cancel", after: "1s" }),
      cancel: (_, context) => context.delete(),
      render: () => sim.run(60_000),
    }));
  const node = cluster.node("a");
  for (const key of "abc") await node.session(plan, key).start();
  const plans = node.sessions(plan);
  const billsOf = () => Array.fromAsync(plans.list(), (it) => it.state.bills);
  return { node, plans, billsOf };
}

scenario("undoing a deletion restores its timers, and counts the overdue", once, async (sim) => {
  const { plans, billsOf } = await startPlans(sim);
  const mistake = await plans.deleteMany({ prefix: "" });
  const timersOf = (it) => [it.restoredTimers, it.overdueTimers, it.unknownTimers];
  assert.deepEqual(timersOf(await plans.undo(mistake.id, { dryRun: true })), [3, 0, 0]);
  await sim.run(70_000);
  assert.deepEqual(timersOf(await plans.undo(mistake.id, { dryRun: true })), [3, 3, 0]);
  assert.deepEqual(timersOf(await plans.undo(mistake.id)), [3, 3, 0]);
  await sim.run(60_000);
  assert.deepEqual(await billsOf(), [2, 2, 2]);
});

scenario("a revert restores timers, but not the one that deleted", once, async (sim) => {
  const { node, plans, billsOf } = await startPlans(sim);
  await node.session(plan, "a").cancelLater();
  await sim.run(2000);
  const [deletion] = await Array.fromAsync(plans.history("a"));
  assert.equal(deletion.after, undefined);
  await plans.revert("a", deletion.position, { before: true });
  await sim.run(60_000);
  assert.deepEqual(await billsOf(), [1, 1, 1]);
});

scenario("timers come from the deletion that is taken back", once, async (sim) => {
  const { node, plans, billsOf } = await startPlans(sim);
  const request = { metadata: { "request.id": "reset" } };
  await node.session(plan, "a").cancel(undefined, request);
  await node.session(plan, "a").bill(undefined, request);
  assert.equal((await plans.undo("reset")).restoredTimers, 1);

  await node.session(plan, "b").cancel();
  const [deletion] = await Array.fromAsync(plans.history("b"));
  await node.session(plan, "b").bill();
  await plans.revert("b", deletion.position, { before: true });
  await sim.run(70_000);
  assert.deepEqual(await billsOf(), [1, 1, 1]);
});

scenario("a busy session stops the undo of no other", once, async (sim) => {
  const { node, plans, billsOf } = await startPlans(sim);
  const mistake = await plans.updateMany({ prefix: "" }, (state) => void (state.bills = -1));
  const rendering = node.session(plan, "b").render(undefined, { timeout: "2m" });
  await sim.run(100);
  const report = await plans.undo(mistake.id);
  assert.deepEqual([report.undone, report.failures.map((it) => it.key)], [2, ["b"]]);
  assert.deepEqual((await billsOf()).toSorted(), [-1, 0, 0]);
  await rendering;
});

const accountWith = (parts) =>
  defineSession("account", {
    version: 1,
    shards: 1,
    history: "7d",
    methods: { touch: method },
    ...parts,
  });
const first = accountWith({ state: z.object({ balance: z.int() }) });
const second = accountWith({
  stateVersion: 2,
  state: z.object({ cents: z.int().default(0), currency: z.string().optional() }),
});
const hosting = (type, migrate?) => (node) =>
  node.host(type, { create: () => ({}), migrate, touch: (_, { state }) => void state.cents++ });

const withoutBranch = {
  throws() {
    throw new Error("unknown version");
  },
  "returns the state": (stored) => stored,
  "only adds a field": (stored) => ({ ...stored, currency: "EUR" }),
};

for (const [how, migrate] of Object.entries(withoutBranch)) {
  scenario(`a history outlives a migrate that then ${how}`, once, async (sim) => {
    const cluster = await ProgramCluster.start(sim, "a", hosting(first));
    await cluster.node("a").sessions(first).importMany([{ key: "ada", state: { balance: 5 } }]);
    await cluster.deploy("a", hosting(second, ({ balance }) => ({ cents: balance })));
    await cluster.node("a").session(second, "ada").touch();
    await cluster.deploy("a", hosting(second, migrate));
    const accounts = cluster.node("a").sessions(second);

    const [, oldest] = await Array.fromAsync(accounts.history("ada"));
    assert.equal(oldest.after.balance, 5);
    if (how === "throws") assert.equal(oldest.unconverted.after, 1);
    await assert.rejects(accounts.revert("ada", oldest.position), { code: "invalid_argument" });
    assert.deepEqual(await Array.fromAsync(accounts.list(), (it) => it.state), [{ cents: 6 }]);
  });
}

scenario("undo restores an older state that only has a field too many", once, async (sim) => {
  const noted = accountWith({ state: z.object({ cents: z.int(), note: z.string() }) });
  const cluster = await ProgramCluster.start(sim, "a", hosting(noted));
  await cluster.node("a").sessions(noted).importMany([{
    key: "ada",
    state: { cents: 5, note: "x" },
  }]);
  await cluster.deploy("a", hosting(second, (stored) => stored));
  const accounts = cluster.node("a").sessions(second);
  const mistake = await accounts.deleteMany({ prefix: "" });
  assert.equal((await accounts.undo(mistake.id)).undone, 1);
});
