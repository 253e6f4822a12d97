// More requests than their hosts have time for.
import assert from "node:assert/strict";
import { z } from "zod";
import { defineQueue, defineWorkflow } from "../../../mod.ts";
import { extendedScenario, scenario } from "../harness.ts";
import { offer, slowSteps } from "../overload.ts";
import { byOwner, item, Items, once } from "./fixture.ts";

const impatient = { timeout: "1s" };

async function start(sim, names: string, shards: number) {
  const items = await Items.start(sim, names, item({ byOwner }, { shards }));
  await items.fill(6, (rank) => ({ owner: "ada", rank }));
  const on = (at: number) => items.hosts[at].value.sessions(items.definition);
  return { items, on, ada: (at: number) => on(at).index("byOwner", { owner: "ada" }) };
}

extendedScenario(
  "queries of all hosts keep their rate, and another node gets its answers",
  once,
  async (sim) => {
    const { items, on, ada } = await start(sim, "abc", 6);
    items.hosts.push(await items.add("d", "sclerotia", false));
    await sim.run(5000);
    const stepsOf = { count: 6, page: 2, list: 6 };
    const kinds = {
      count: (at: number) => ada(at).count(impatient),
      page: (at: number) => ada(at).page(impatient),
      list: (at: number) => Array.fromAsync(on(at).list(impatient)),
    };
    for (const [kind, query] of Object.entries(kinds)) {
      // One host answers a query, and 20 fit into its second.
      using _steps = slowSteps(Math.floor(50 / stepsOf[kind]));
      const flooding = offer(sim, 180, 5, (at) => query(at % 3));
      await sim.run(2000);
      assert.deepEqual(await offer(sim, 2, 3, () => query(3)), { answered: 6 }, kind);
      const flood = await flooding;
      const seen = `${kind}: ${JSON.stringify(flood)}`;
      assert.ok(flood.answered >= 0.8 * 300 && flood.overloaded >= 0.8 * 600, seen);
    }
  },
);

scenario("a host's own long queries keep their turn until they end", once, async (sim) => {
  const { ada } = await start(sim, "a", 32);
  // A count takes 1.3 s, so 46 fit into a minute.
  using _steps = slowSteps(40);
  const outcomes = await offer(sim, 2, 60, () => ada(0).count());
  assert.ok(outcomes.answered >= 35, JSON.stringify(outcomes));
});

scenario("a count stops at its deadline, or when its caller aborts", once, async (sim) => {
  const { ada } = await start(sim, "ab", 12);
  using steps = slowSteps(100);
  const aborter = new AbortController();
  setTimeout(() => aborter.abort(), 150);
  for (const options of [{ signal: aborter.signal }, { timeout: 150 }]) {
    steps.count = 0;
    await assert.rejects(ada(0).count(options));
    await sim.run(2000);
    assert.equal(steps.count, 2);
  }
});

scenario("listings of jobs and runs take turns with other queries", once, async (sim) => {
  const { items: { node } } = await start(sim, "a", 1);
  const flow = defineWorkflow("flow", { version: 1, shards: 1, input: z.null() });
  await node.host(flow, () => {}).whenReady();
  const queue = node.queue(defineQueue("mail", { version: 1, input: z.null() }));
  await queue.add(null);
  using steps = slowSteps(1);
  assert.equal((await Array.fromAsync(queue.list("waiting"))).length, 1);
  assert.deepEqual(await Array.fromAsync(node.workflows(flow).list("running")), []);
  assert.equal(steps.count, 2);
});

scenario("adds beyond a queue's rate are refused before they are sent", once, async (sim) => {
  const { items } = await start(sim, "a", 1);
  const { value: client } = await items.add("r", "rhizomorph");
  const queue = client.queue(defineQueue("mail", { version: 1, input: z.null() }));
  // Two of these do not fit into one request. Their common id keeps the queue small.
  const jobs = Array(501).fill({ input: null, id: "same" });
  await queue.addMany(jobs);
  sim.network.setDefault({ delay: { kind: "constant", ms: 100 } });
  const outcomes = await offer(sim, 12, 3, () => queue.addMany(jobs, impatient));
  assert.deepEqual(Object.keys(outcomes), ["answered", "overloaded"]);
  assert.ok(outcomes.answered >= 10, `${outcomes.answered}`);
});
