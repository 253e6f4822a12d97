// Workers and hosts are killed under load. `MYCNET_QUEUE_KILLS=100` runs more rounds than the usual 2.
import assert from "node:assert/strict";
import { setTimeout as sleep } from "node:timers/promises";
import { createNode } from "../../../mod.ts";
import { replicationLog } from "../../../plugin.ts";
import { queuesTypeName } from "../../../plugins/shared/shards/internal_types.ts";
import { TestCluster } from "../../harness/cluster.ts";
import { type Child, rootPath, startDeno, taskPermissions } from "../../harness/processes.ts";
import { waitFor } from "../../harness/wait.ts";
import { steps } from "./program.ts";

const kills = Number(Deno.env.get("MYCNET_QUEUE_KILLS") ?? 2);
const [hosts, workers] = [["a", "b", "c"], ["v", "w"]];
const keys = Array.from({ length: 12 }, (_, at) => `k${at}`);
const policy = { allow: [{ nodes: ["adder"], read: ["sessions"] }] };

Deno.test(`${kills} kills of workers and hosts lose no job, complete none twice, and keep keys in order`, async () => {
  await using cluster = await TestCluster.create([
    ...hosts.map((id) => ({ id, type: "sclerotia" as const })),
    ...[...workers, "adder"].map((id) => ({ id, type: "rhizomorph" as const })),
  ]);
  for (const id of [...hosts, ...workers, "adder"]) {
    await cluster.declare(id, hosts, { plugins: { greeter: undefined, policy } });
  }
  await using stack = new AsyncDisposableStack();
  const running = new Map<string, Child>();
  const start = (id: string) => {
    const program = `${rootPath}tests/integration/queues/program.ts`;
    const args = ["run", ...taskPermissions("node"), program, cluster.configPath(id)];
    running.set(id, stack.use(startDeno(args, { cwd: cluster.folder })));
    return running.get(id)!.event("started");
  };
  await Promise.all([...hosts, ...workers].map(start));
  await using node = await createNode({ config: cluster.configPath("adder") });
  const queue = node.queue(steps);
  const routes = node.get(replicationLog).routes(queuesTypeName);
  const completed = async () => (await queue.status()).totals.completed;
  await waitFor("the queue", () => queue.status());

  const acknowledged: string[] = [];
  let isLoaded = true;
  using _load = { [Symbol.dispose]: () => void (isLoaded = false) };
  const load = Promise.all(keys.map(async (key) => {
    for (let position = 0; isLoaded; position++) {
      // An add may time out on a slow machine. Its job may then exist or not.
      await queue.add(position, { key }).then(({ id }) => acknowledged.push(id), () => {});
      await sleep(150); // Sets the rate.
    }
  }));
  for (let kill = 0; kill < kills; kill++) {
    for (const id of workers) await running.get(id)!.event("job");
    const before = await waitFor("a completed job", completed);
    await waitFor("more completed jobs", completed, (it) => it >= before + 50);
    const primary = await waitFor("a primary", () => routes.owner(routes.shardOf(steps.name)!));
    const victims = [["w", primary], hosts, ["v"], [primary]][kill % 4];
    await Promise.all(victims.map((id) => running.get(id)!.kill()));
    // Without a wait for failover, the restart races with it.
    await Promise.all(victims.map(start));
  }
  isLoaded = false;
  await load;

  const { totals } = await waitFor(
    "the last jobs",
    () => queue.status(),
    ({ counts }) => counts.waiting + counts.delayed + counts.running === 0,
  );
  const jobs = await Array.fromAsync(queue.list("completed"));
  assert.deepEqual(totals, { added: jobs.length, completed: jobs.length, failed: 0 });
  assert.deepEqual(new Set(acknowledged).difference(new Set(jobs.map((it) => it.id))), new Set());
  const starts = (await Deno.readTextFile(`${cluster.folder}/starts.log`)).split("\n");
  for (const key of keys) {
    const own = starts.filter((it) => it.startsWith(`${key} `));
    const positions = own.map((it) => Number(it.split(" ")[1]));
    assert.deepEqual(positions, positions.toSorted((a, b) => a - b), `${key} ran out of order`);
    // Each job is completed once, by one of its attempts.
    const results = jobs.filter((it) => it.key === key).map((it) => it.result);
    assert.deepEqual(results.map((it) => positions[own.indexOf(it)]), [...new Set(positions)]);
  }
});
