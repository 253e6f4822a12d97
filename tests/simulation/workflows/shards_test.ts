// Workflows that choose their number of shards, beside nodes and backups that have another.
import assert from "node:assert/strict";
import { z } from "zod";
import { replicationLog } from "../../../core/contracts/replication_log.ts";
import { sessions } from "../../../core/contracts/session_provider.ts";
import { defineSession } from "../../../mod.ts";
import { backups } from "../../../plugin.ts";
import { workflowType } from "../../../plugins/data/workflows/requests/wire.ts";
import { EngineClient } from "../../../plugins/data/shards/requests/engine_client.ts";
import { extendedScenario, scenario } from "../harness.ts";
import { Cluster, flow, once, queueOf, test, workflowOf } from "./fixture.ts";

const patient = { timeout: "60s" };
const ids = Array.from({ length: 40 }, (_, at) => `run ${at}`);
const squares = queueOf();
const child = workflowOf({ shards: 3 }, "child");
const sender = defineSession("sender", {
  version: 1,
  shards: 1,
  state: z.int(),
  methods: {
    send: { input: z.array(z.string()), output: z.void() },
    add: { input: z.int(), output: z.void() },
  },
});

/** Hosts a session type that signals runs. Its definition of the workflow has the default shards. */
function hostSender(node) {
  node.host(sender, {
    create: () => 0,
    send: (ids, context) => ids.forEach((id) => context.workflow(flow, id).signal("count", 1)),
    add: (amount, context) => void (context.state += amount),
  });
}

async function everyKindOfStep(input, run) {
  const signals = await run.signal("count") + await run.signal("count");
  await run.transaction("book", (tx) => tx.session(sender, "total").add(1));
  return [signals, await run.job("square", squares, input), await run.child("half", child, input)];
}

const waitForGo = (_, run) => run.signal("go");

async function storedShards(node, name = "flow"): Promise<number | undefined> {
  return (await node.get(replicationLog).status()).find((it) => it.name === name)?.shards.length;
}

for (const shards of [1, 5, 32]) {
  extendedScenario(
    `callers need not know that a workflow has ${shards} shards`,
    once,
    async (sim) => {
      const cluster = await Cluster.start(sim, "a", (node) => {
        hostSender(node);
        node.host(workflowOf({ shards }), everyKindOfStep);
        node.host(child, (input) => input / 2);
        node.work(squares, (input) => input * input, { concurrency: 10 });
      });
      const caller = (await cluster.add("caller")).value;
      await caller.transaction(async (tx) => {
        for (const id of ids) await tx.workflow(flow, id).start(4);
      });
      await caller.session(sender, "s").send(ids);
      await sim.run(1000);
      await Promise.all(ids.map((id) => caller.workflow(flow, id).signal("count", 2)));
      for (const id of ids) {
        assert.deepEqual(await caller.workflow(flow, id).result(patient), [3, 16, 2]);
      }
      assert.equal(await storedShards(cluster.node), shards);

      const newcomer = (await cluster.add("newcomer")).value;
      assert.equal((await newcomer.workflows(flow).status()).counts.completed, ids.length);
      const runs = cluster.node.workflows(flow);
      const listed = await Array.fromAsync(runs.list("completed"), (it) => it.id);
      assert.deepEqual(listed.sort(), ids.toSorted());
      assert.equal(await runs.deleteMany({ state: "completed" }), ids.length);
    },
  );
}

extendedScenario(
  "handlers' signals arrive once through crashes",
  { ...once, seeds: 4 },
  async (sim) => {
    const definition = workflowOf({ shards: sim.random.pick([1, 7]) });
    const cluster = await Cluster.start(sim, "abc", (node) => {
      hostSender(node);
      node.host(definition, async (_, run) => {
        let sum = 0;
        for (let next = 1; next > 0; sum += next) next = await run.signal("count");
        return sum;
      });
    });
    const caller = (await cluster.add("caller")).value;
    await Promise.all(ids.map((id) => caller.workflow(flow, id).start(null)));
    for (const host of cluster.hosts) {
      await caller.session(sender, "s").send(ids, patient);
      await sim.run(sim.random.float() * 10);
      host.crash({ loseUnsynced: true });
      await host.start();
      await sim.run(15_000);
    }
    for (const id of ids) {
      await caller.workflow(flow, id).signal("count", 0);
      assert.equal(await caller.workflow(flow, id).result(patient), 3);
    }
  },
);

test("shards must be in range, and the same in all versions on a node", async (it) => {
  for (const shards of [0, 1.5, 257]) {
    assert.throws(() => workflowOf({ shards }), {
      code: "invalid_argument",
      message: /"shards" must be an integer from 1 to 256/,
      remedy: "",
    });
  }
  await it.node.host(workflowOf({ shards: 12 }), waitForGo).whenReady();
  it.node.host(workflowOf({ version: 2 }), waitForGo);
  assert.throws(() => it.node.host(workflowOf({ version: 3, shards: 4 }), waitForGo), {
    code: "invalid_argument",
    remedy: /first hosted with.*new name/,
    message: /version 3 has 4, and the others have 12/,
  });
});

for (const [stored, defined] of [[12, 20], [20, 12], [4, 20]]) {
  test(`a host with ${defined} shards leaves the runs in ${stored} alone`, async (it) => {
    const restartWith = (shards: number) => {
      it.program = (node) => node.host(workflowOf({ shards }), waitForGo);
      return it.restart();
    };
    await restartWith(stored);
    await Promise.all(ids.map((id) => it.node.workflow(flow, id).start(null)));
    await restartWith(defined);
    assert.match(it.cluster.reasons, new RegExp(`with ${defined} shards`));
    await restartWith(stored);
    assert.equal((await it.node.workflows(flow).status()).counts.waiting, ids.length);
  });
}

scenario("a host with fewer shards never looks fit for a rollout", once, async (sim) => {
  let shards = 20;
  const program = (node) => node.host(workflowOf({ shards }), waitForGo);
  const cluster = await Cluster.start(sim, "a", program);
  const worker = await cluster.add("worker", program);
  await Promise.all(ids.map((id) => cluster.node.workflow(flow, id).start(null)));
  await sim.run(10_000);
  shards = 12;
  worker.crash();
  cluster.hosts[0].crash();
  await worker.start();
  await sim.run(2000);
  assert.match(`${worker.value.health().reasons}`, /stored with more/);
  assert.notEqual(worker.value.health().waitingFor, undefined);

  shards = 20;
  await cluster.hosts[0].start();
  await sim.run(20_000);
  assert.equal(worker.value.health().waitingFor, undefined);
  assert.equal(worker.value.health().reports["replication-log"].blocksDeploy, true);
  assert.match(`${worker.value.health().reasons}`, /with 12 shards .* was created with 20/);
});

test("a caller that expects other shards gets an error instead of wrong counts", async (it) => {
  await it.node.host(workflowOf({ shards: 5 }), waitForGo).whenReady();
  const { session } = it.node.get(sessions);
  const assumingTwelve = new EngineClient(workflowType("flow"), session);
  await assumingTwelve.ask("r", "start", { input: null, version: 1 });
  await assert.rejects(assumingTwelve.askAll("status", null), {
    code: "conflict",
    message: /"flow" has 5 shards, but the calling node expects 12/,
  });
});

for (const [inFile, other] of [[5, 12], [12, 5]]) {
  test(`a backup of ${inFile} shards is restored only into as many`, async (it) => {
    const { node } = it;
    let serving = node.host(workflowOf({ shards: inFile }), waitForGo);
    await Promise.all(ids.map((id) => node.workflow(flow, id).start(null)));
    const file = await Array.fromAsync(node.get(backups).take());
    const hostAnew = async (shards: number) => {
      await serving[Symbol.asyncDispose]();
      await it.sim.run(2000);
      await node.get(replicationLog).drop("flow");
      serving = node.host(workflowOf({ shards }), waitForGo);
      await serving.whenReady();
    };

    await hostAnew(other);
    await assert.rejects(node.get(backups).restore(() => file), {
      code: "conflict",
      message: new RegExp(`has "flow" in ${inFile} shards, but it is hosted with ${other}`),
    });
    assert.equal((await node.workflows(flow).status()).counts.waiting, 0);

    await hostAnew(inFile);
    await node.get(backups).restore(() => file);
    for (const id of ids) {
      await node.workflow(flow, id).signal("go", id);
      assert.equal(await node.workflow(flow, id).result(), id);
    }
  });
}
