// Queues when workers and hosts fail, restart and are restored.
import assert from "node:assert/strict";
import { backups } from "../../../plugin.ts";
import { extendedScenario, scenario } from "../harness.ts";
import { Cluster, hostOrders, once, order, queueOf, sleep } from "./fixture.ts";

const jobs = queueOf({ attempts: 3, backoff: 0 });

/** Three hosts, a client, and two workers whose jobs take as many ms as their input says. */
async function start(sim, definition = jobs) {
  const cluster = await Cluster.start(sim, "abc");
  const [starts, aborts] = [[], []];
  for (const name of "vw") {
    await cluster.add(name, (node) =>
      node.work(definition, (ms, { signal }) => {
        starts.push(name);
        signal.addEventListener("abort", () => aborts.push(signal.reason.code));
        return sleep(ms, signal);
      }));
  }
  const queue = (await cluster.add("client", undefined, "hyphae")).value.queue(definition);
  const run = async (ms) => {
    const { id } = await queue.add(ms);
    await sim.run(10_000);
    return id;
  };
  return { cluster, queue, run, starts, aborts };
}

extendedScenario(
  "a long job runs once while hosts restart, crash and go silent",
  once,
  async (sim) => {
    const { cluster, queue, run, starts, aborts } = await start(sim);
    const id = await run(400_000);
    for (const host of cluster.hosts) {
      for (const end of [() => host.stop(), () => host.crash()]) {
        await end();
        await sim.run(6000);
        await host.start();
        await sim.run(30_000);
      }
      host.pause(8000);
      await sim.run(40_000);
    }
    await queue.result(id);
    assert.deepEqual([starts.length, aborts], [1, []]);
  },
);

extendedScenario(
  "a killed worker's job runs again within 1 s, and a silent one's within 5 s",
  once,
  async (sim) => {
    const { queue, run, starts, aborts } = await start(sim, queueOf({ attempts: 4, backoff: 0 }));
    const id = await run(60_000);
    sim.crash(starts[0]);
    await sim.until(() => starts.length === 2, 1000);
    await sim.restart(starts[0]);
    await sim.run(5000);
    sim.partition([starts[1]], [..."abc", starts[0], "client"]);
    await sim.until(() => starts.length === 3, 5000);
    assert.deepEqual(aborts, ["lease_lost"]);
    sim.heal();
    await queue.result(id);
    const failures = (await queue.get(id)).failures.map((it) => `${it.node} ${it.reason}`).join();
    assert.match(failures, new RegExp(`^${starts[0]} .*ended,${starts[1]} .*silent`));
  },
);

extendedScenario("a drain lets a job finish, or hands it back", once, async (sim) => {
  const { queue, run, starts, aborts } = await start(sim);
  const short = await run(13_000);
  await sim.stop(starts[0]);
  assert.equal((await queue.get(short)).state, "completed");
  await sim.restart(starts[0]);
  const long = await run(60_000);
  await sim.stop(starts[1]);
  await sim.until(() => starts.length === 3, 500);
  assert.deepEqual([aborts, (await queue.get(long)).attempts], [["closed"], 1]);
});

scenario("a job that kills its worker fails, and its neighbours do not", once, async (sim) => {
  const cluster = await Cluster.start(sim, "a");
  const queue = cluster.node.queue(jobs);
  await queue.addMany(["x", "poison", "y"].map((id) => ({ id, input: id })));
  let kills = 0;
  const handler = (it) => (kills += +(it === "poison"), sleep(2000));
  await cluster.add("w", (node) => node.work(jobs, handler, { concurrency: 3 }));
  for (const count of [1, 2, 3]) {
    await sim.until(() => kills === count);
    sim.crash("w");
    await sim.run(5000);
    await sim.restart("w");
  }
  await assert.rejects(queue.result("poison"), /on "w": the worker's process has ended/);
  await Promise.all([queue.result("x"), queue.result("y")]);
});

extendedScenario(
  "a backup has the queues and the undelivered jobs of sessions",
  once,
  async (sim) => {
    const small = queueOf({ maxWaiting: 2 });
    const old = await Cluster.start(sim, "abc", (node) => hostOrders(node, small));
    await old.node.queue(small).addMany([{ input: 0, id: "known", key: "k" }, {
      input: 1,
      key: "k",
    }]);
    for (const input of [2, 3]) await old.node.session(order, "ada").place({ input, key: "k" });
    await sim.until(() => /jobs of "order" wait for the queue .*overloaded/.test(old.reasons));
    assert.ok(sim.logs.some((it) => /is full/.test(`${it.fields?.reason}`)));
    const file = await Array.fromAsync(old.node.get(backups).take());

    const ran = [];
    const { node } = await Cluster.start(sim, "x", (node) => hostOrders(node, small));
    await node.work(small, (it) => ran.push(it)).whenReady();
    const { restore, unpause } = node.get(backups);
    await restore(() => file, { paused: true });
    await sim.run(10_000);
    assert.deepEqual(ran, []);
    await assert.rejects(node.queue(small).resume(), /paused by a restore/);
    await unpause();
    await sim.run(10_000);
    assert.deepEqual(ran, [0, 1, 2, 3]);
    assert.equal((await node.queue(small).add(0, { id: "known" })).duplicate, true);
    await assert.rejects(restore(() => file, { types: ["mycnet.queues"] }), /a queue has jobs/);
  },
);

scenario("the policy decides who adds, lists and runs jobs", once, async (sim) => {
  const policy = { callers: { secret: [{ nodes: ["w"] }] } };
  const cluster = await Cluster.start(sim, "a", undefined, { policy });
  const [secret, denied] = [queueOf({}, "secret"), { code: "permission_denied" }];
  await (await cluster.add("w")).value.queue(secret).add(1);
  const { value: client } = await cluster.add("client", undefined, "hyphae");
  await assert.rejects(client.queue(secret).add(1), denied);
  await assert.rejects(client.transaction((tx) => tx.queue(secret).add(1)), denied);
  await client.queue(jobs).add(1);
  await assert.rejects(client.queue(jobs).pause(), denied);
  await assert.rejects(client.queue(jobs).list("waiting").next(), denied);
  client.work(jobs, () => {});
  await sim.until(() => /the worker of "jobs" gets no jobs/.test(client.health().reasons.join()));
});

scenario("held requests do not delay the stop of the last host", once, async (sim) => {
  const cluster = await Cluster.start(sim, "a");
  const { value: worker } = await cluster.add("w", (node) => node.work(jobs, () => {}));
  const { add, result } = worker.queue(jobs);
  result((await add(0, { delay: "1h" })).id).catch(() => {});
  await sim.run(1000);
  const sinceMs = sim.now;
  await sim.stop("a");
  assert.ok(sim.now - sinceMs < 3000, `${sim.now - sinceMs} ms`);
});

scenario("errors name the operation and the queue", once, async (sim) => {
  const cluster = await Cluster.start(sim, "a");
  const { value: node } = await cluster.add("w");
  const { value: newcomer } = await cluster.add("x");
  const small = queueOf({ maxWaiting: 1 });
  const queue = node.queue(small);
  await queue.add(1);
  await assert.rejects(queue.cancel("x"), {
    code: "not_found",
    message: /^cancel\(\) of the queue "jobs" on a: /,
    stack: /^CallError: cancel\(\) of the queue/,
  });
  await assert.rejects(node.transaction((tx) => tx.queue(small).add(2)), {
    message: /^add\(\) of the queue "jobs" on a: .* is full/,
  });
  sim.crash("a");
  await assert.rejects(queue.resume(), { message: /^resume\(\) of the queue "jobs"/ });
  await assert.rejects(newcomer.queue(small).retryMany({ state: "failed" }), {
    message: /^retryMany\(\) of the queue "jobs" timed out/,
  });
});
