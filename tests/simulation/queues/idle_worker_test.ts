// The report that leaves a worker idle is also its long poll for the next job.
import assert from "node:assert/strict";
import { Workers } from "../../../plugins/data/queues/host/workers.ts";
import type { SyncRequest } from "../../../plugins/data/queues/requests/wire.ts";
import { extendedScenario } from "../harness.ts";
import { Cluster, once, queueOf, test } from "./fixture.ts";

/** Records the requests that reach any queue from its workers. */
function recordRequests(): SyncRequest[] & Disposable {
  const { sync } = Workers.prototype;
  const requests: SyncRequest[] = [];
  Workers.prototype.sync = function (step, request, context) {
    requests.push(request);
    return sync.call(this, step, request, context);
  };
  return Object.assign(requests, { [Symbol.dispose]: () => void (Workers.prototype.sync = sync) });
}

test("a worker sends one request for each of a series of lone jobs", {}, async (it) => {
  const { sim, queue, work } = it;
  await work().whenReady();
  await sim.run(100);
  using requests = recordRequests();
  for (let input = 0; input < 5; input++) {
    const sinceMs = sim.now;
    assert.equal(await queue.result((await queue.add(input)).id), input);
    assert.ok(sim.now - sinceMs < 50, `${sim.now - sinceMs} ms`);
    await sim.run(100);
  }
  assert.deepEqual(requests.map((it) => it.outcomes.length), [1, 1, 1, 1, 1]);

  // The last outcome is confirmed without a further job, and is not sent again.
  await sim.run(1000);
  assert.deepEqual(requests.slice(5).map((it) => it.outcomes.length), [0]);
});

extendedScenario("a job runs once if its report's primary dies in the poll", once, async (sim) => {
  const cluster = await Cluster.start(sim, "abc");
  const definition = queueOf();
  const ran: number[] = [];
  const { value: node } = await cluster.add("worker");
  await node.work(definition, (input) => ran.push(input)).whenReady();
  const queue = node.queue(definition);
  for (const [input, host] of cluster.hosts.entries()) {
    await queue.result((await queue.add(input, { timeout: "60s" })).id);
    host.crash();
    await sim.run(10_000);
    await host.start();
    await sim.run(10_000);
  }
  assert.deepEqual(ran, [0, 1, 2]);
  assert.equal((await queue.status()).totals.completed, 3);
});
