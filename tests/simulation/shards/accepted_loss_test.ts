// Whatever rows an accepted loss takes, they are named, and everything else works again.
import assert from "node:assert/strict";
import { databases } from "../../../core/contracts/store.ts";
import { backups } from "../../../plugin.ts";
import { storedRows, storeRows } from "../../harness/session_rows.ts";
import { sampled } from "../../harness/seeds.ts";
import { extendedScenario, scenario } from "../harness.ts";
import { many, once } from "../queues/fixture.ts";
import { LossWorld, mails, order, patient } from "./loss_fixture.ts";

/** Returns the choice of the first row that matches. */
const first = (type: string, pattern: RegExp) => (rows) => {
  const row = rows.find((it) => it.type === type && pattern.test(it.key));
  assert.ok(row, `no row matches ${pattern}`);
  return [row];
};
const session = (pattern: RegExp) => first("account", pattern);
const queue = (key: string) => first("mycnet.queues", new RegExp(`^"\\w+/${key}`));
const run = (key: string) => first("order", new RegExp(`^"\\d+/${key}`));
/** Chooses a row that exists only for moments, in the shard of another. */
const beside = (choose, key: string) => (rows) => [{ ...choose(rows)[0], key }];
/** Chooses a row in the shard of a run that has no neighbours. */
const ofRun = (id: string, key: string) => (rows) => {
  const [{ shard }] = run(`run/${id}"`)(rows);
  return run(key)(rows.filter((it) => it.shard === shard));
};

const bundledSteps = 'step/\\d+\\.\\*"';

async function afterLoss(sim, choose, part?): Promise<{ world: LossWorld; lost: string[] }> {
  const world = await LossWorld.start(sim);
  await world.rot(choose, part);
  await world.acceptLoss();
  return { world, lost: await world.lost() };
}

/** The kinds of row, each with its line in the report, if it has one. */
const kinds: Record<string, [choose: unknown, line?: RegExp]> = {
  "a session's record": [session(/^"ada"/), /^the session "ada"$/],
  "a record that a prepared transaction changes": [session(/^"held"/), /"held"/],
  "an event": [session(/^e"ada"2/), /^the events up to number 2 of the session "ada"$/],
  "an event of a session in a transaction": [session(/^e"held"2/), /number 2 .* "held"/],
  "an idempotency result": [session(/^i"ada"/), /idempotency key "pay 1" of the session "ada"/],
  "an outbox's batch": [session(/^i"""tiny\/!/), /handlers had added for the queue "tiny"/],
  "an outbox's row": [session(/^i"""tiny\/0/), /handlers had added for the queue "tiny"/],
  "an outbox's sender": [session(/^o$/)],
  "an outbox's clock": [session(/^o\.clock$/)],
  "a prepared transaction": [session(/^t0$/), /a prepared transaction/],
  "the header of prepared transactions": [session(/^t$/)],
  "the record of a commit": [session(/^c0$/)],
  "the floor of event numbers": [session(/^floor$/)],
  "the state of a restore": [beside(session(/^t$/), "m"), /the last restore/],
  "the marker of a backup": [beside(session(/^t$/), "b")],
  "a queue's meta": [queue("meta"), /the settings, totals and pause of the queue "mails"/],
  "a running job": [queue('job/running"'), /^the job "running" of "mails"$/],
  "a job that holds its key": [queue("job/holder"), /^the job "holder"/],
  "a job behind its key": [queue("job/behind"), /^the job "behind"/],
  "a delayed job": [queue("job/delayed"), /^the job "delayed"/],
  "a finished job": [queue("job/completed"), /^the job "completed"/],
  "a running job's input": [queue("input/running"), /"running" of "mails": the job has failed/],
  "a finished job's input": [queue("input/completed"), /the job stays completed/],
  ...Object.fromEntries([
    "waiting/1",
    "waiting/key",
    "waiting/unread",
    "delayed",
    "running",
    "completed",
    "failed",
    "cancelled",
    "keyed",
    "key",
    "expiry",
  ].map((it) => [`a queue's ${it}/ row`, [queue(`${it}/`)]])),
  "a job's id": [queue("id/failed"), /"failed" of "mails" was added/],
  "a queue's from/ row": [queue("from/"), /delivered to "tiny"/],
  "staged jobs": [beside(queue("meta"), '"mails/staged/7"'), /transaction 7 added to "mails"/],
  "a workflow's meta": [ofRun("waits", "meta")],
  "a run": [run("run/waits"), /^the run "waits" of "order"$/],
  "a run's first step": [ofRun("waits", 'step/\\d+\\.0"'), /"waits" of "order": the run is stuck/],
  "a run's later steps": [ofRun("waits", bundledSteps), /"waits" of "order": the run is stuck/],
  "all steps of a run": [ofRun("runs", bundledSteps), /"runs" of "order": the run is stuck/],
  "a finished run's step": [ofRun("fails", "step/"), /"fails" of "order": the run stays failed/],
  "an ended step's commit": [ofRun("waits", "commit/")],
  "an open step's commit": [ofRun("commits", "commit/"), /"commits" of "order": the run is stuck/],
  "a signal": [ofRun("waits", "signal/"), /a signal "extra" to the run "waits"/],
  "a trash row": [beside(ofRun("waits", "meta"), '"0/trash/00000000001"')],
  ...Object.fromEntries(
    ["running", "waiting", "blocked", "stuck", "completed", "failed", "cancelled"]
      .map((it) => [`a workflow's ${it}/ row`, [run(`${it}/`)]]),
  ),
};

for (const [kind, [choose, line]] of sampled(Object.entries(kinds))) {
  scenario(`everything works after the loss of ${kind}`, once, async (sim) => {
    const { world, lost } = await afterLoss(sim, choose);
    if (line === undefined) assert.deepEqual(lost, []);
    else assert.ok(lost.length > 0 && lost.every((it) => line.test(it)), lost.join("\n"));
    await world.assertWorks(lost);
  });
}

extendedScenario(
  "everything works after the loss of random rows",
  { ...once, seeds: 20 },
  async (sim) => {
    const share = sim.random.pick([0.03, 0.1, 0.4]);
    const { world, lost } = await afterLoss(
      sim,
      (rows) => rows.filter(() => sim.random.chance(share)),
    );
    await world.assertWorks(lost);
  },
);

scenario("only an operator's retry repeats a lost step", once, async (sim) => {
  const { world } = await afterLoss(sim, (rows) => [
    ...ofRun("waits", 'step/\\d+\\.0"')(rows),
    ...ofRun("fails", bundledSteps)(rows),
  ]);
  const stuck = world.node.workflow(order, "waits");
  await stuck.signal("go", 1);
  await assert.rejects(stuck.skip(), { code: "conflict" });
  await assert.rejects(stuck.cancel(), { code: "conflict" });
  await assert.rejects(world.node.workflow(order, "fails").retry(), { code: "conflict" });
  await sim.run(10_000);
  assert.equal((await stuck.get()).state, "stuck");
  assert.equal(world.effects.get("charge waits"), 1);
  assert.equal(await stuck.retry(), true);
  await stuck.result(patient);
  assert.equal(world.effects.get("charge waits"), 2);
  assert.equal(await world.session("booked waits").add(0), 1);
});

scenario("a run that has lost all its steps does not commit again", once, async (sim) => {
  const { world } = await afterLoss(sim, ofRun("runs", bundledSteps));
  const run = world.node.workflow(order, "runs");
  assert.equal(await run.retry(), true);
  await assert.rejects(run.result(patient), { code: "run_stuck", message: /the step "book"/ });
  assert.equal(await run.retry(), true);
  await run.signal("go", 1);
  await run.result(patient);
  assert.equal(await world.session("booked runs").add(0), 1);
});

scenario("the jobs of a lost bundle are named, and their neighbours run", once, async (sim) => {
  const world = await LossWorld.start(sim);
  const added = await world.node.queue(mails).addMany(many(20));
  await world.rot(queue("job/@"));
  await world.acceptLoss();
  const lost = await world.lost();
  assert.match(lost.join("\n"), /the jobs of "mails" whose ids start with "@/);
  await world.assertWorks(lost);
  const client = world.node.queue(mails);
  const isNamed = (id: string) => lost.includes(`the job "${id}" of "mails"`);
  assert.equal(added.filter(({ id }) => isNamed(id)).length, 8);
  for (const { id } of added) assert.equal(await client.get(id) === undefined, isNamed(id), id);
});

scenario("a run in an older copy does not commit its transaction again", once, async (sim) => {
  const world = await LossWorld.start(sim);
  await world.node.workflow(order, "late").start("late");
  await world.checkpoint("order");
  const database = world.node.get(databases).files.get("sessions.db");
  const older = (await storedRows(database)).filter((it) => it.type === "order");
  await world.node.workflow(order, "late").signal("extra", 1);
  await sim.run(1000);
  await world.rot(async () => {
    await storeRows(database, older, true);
    return [];
  });
  await world.acceptLoss();
  await world.lost();
  await world.node.workflow(order, "late").signal("extra", 1);
  await assert.rejects(world.node.workflow(order, "late").result(patient), { code: "run_stuck" });
  assert.equal(await world.session("booked late").add(0), 1);
});

scenario("a job without its input fails, and cannot be retried", once, async (sim) => {
  const { world } = await afterLoss(sim, queue("input/holder"));
  const client = world.node.queue(mails);
  const job = await client.get("holder");
  assert.equal(job.state, "failed");
  assert.match(job.failures.at(-1).reason, /its input was lost/);
  assert.equal(await client.retry("holder"), false);
});

scenario("a step whose key is damaged is not repeated", once, async (sim) => {
  const { world, lost } = await afterLoss(sim, ofRun("runs", bundledSteps), "key");
  assert.match(lost.join("\n"), /names were unreadable too\nperhaps steps of the run "runs"/);
  assert.equal((await world.node.workflow(order, "runs").get()).state, "stuck");
});

scenario("no subscriber resumes in a session that has replaced a lost one", once, async (sim) => {
  const { world } = await afterLoss(sim, (rows) => rows.filter((it) => /"ada"|floor/.test(it.key)));
  for (const amount of [1, 2, 3, 4]) await world.session("ada").add(amount);
  await assert.rejects(world.session("ada").subscribe({ after: 2 }).next(), { code: "not_found" });
});

/** Returns once the repair of a large queue has begun, and before it has ended. */
async function duringRepair(sim, before = (_world) => {}): Promise<LossWorld> {
  const world = await LossWorld.start(sim);
  await world.node.queue(mails).addMany(many(1000, (at) => ({ key: `key ${at % 300}` })));
  await before(world);
  await world.rot(queue("job/holder"));
  await world.acceptLoss();
  const isNamed = () => sim.logs.some((it) => it.message === "A shard has lost data.");
  while (!isNamed()) await sim.run(0.25);
  return world;
}

extendedScenario("a repair survives crashes", { ...once, seeds: 3 }, async (sim) => {
  const world = await duringRepair(sim);
  const [host] = world.cluster.hosts;
  const isRepairing = () => /"mycnet.queues" is being repaired/.test(world.cluster.reasons);
  for (let crashes = 0; crashes < 2; crashes++) {
    await sim.run(sim.random.float() * 4);
    assert.ok(isRepairing());
    host.crash({ loseUnsynced: true });
    await host.start();
    while (!isRepairing()) await sim.run(1);
  }
  const lost = await world.lost();
  assert.deepEqual(lost, ['the job "holder" of "mails"']);
  await world.assertWorks(lost);
});

scenario("a restore takes the place of a repair", once, async (sim) => {
  let file;
  const world = await duringRepair(sim, async ({ node }) => {
    file = await Array.fromAsync(node.get(backups).take());
  });
  await world.node.get(backups).restore(() => file, { overwrite: true });
  assert.equal((await world.node.queue(mails).get("holder")).state, "waiting");
  assert.doesNotMatch(world.cluster.reasons, /repaired/);
});
