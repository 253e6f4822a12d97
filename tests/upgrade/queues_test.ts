// Queues in a cluster with nodes of the previous release.
import assert from "node:assert/strict";
import { TestCluster } from "../harness/cluster.ts";
import { mycnetAt } from "../harness/cluster_cli.ts";
import type { Child } from "../harness/processes.ts";
import { waitFor } from "../harness/wait.ts";
import { previousRelease } from "./releases.ts";
import { Runtime } from "./runtimes.ts";

Deno.test("queues run through an upgrade, with a worker and a client of the previous release", async () => {
  await using old = await Runtime.of(previousRelease);
  const hosts = ["a", "b", "c"];
  const others = ["worker", "client"];
  await using cluster = await TestCluster.create([
    ...hosts.map((id) => ({ id, type: "sclerotia" as const })),
    { id: "worker", type: "rhizomorph" },
    { id: "client", type: "hyphae" },
  ]);
  for (const id of [...hosts, ...others]) {
    await cluster.declare(id, hosts, { plugins: { greeter: undefined } });
  }
  await using stack = new AsyncDisposableStack();
  const running = new Map<string, Child>();
  const start = async (id: string, runtime: Runtime) => {
    await running.get(id)?.stop();
    running.set(id, stack.use(runtime.start("queue_node.ts", [cluster.configPath(id)])));
    await running.get(id)!.event("started");
  };
  let asked = 0;
  const ask = async (id: string, command: string) => {
    const line = `${command} ${++asked}`;
    await running.get(id)!.type(line);
    return (await running.get(id)!.event<{ answer: string }>(line)).answer;
  };
  let balance = 0;
  const transfer = async () => {
    for (const id of others) assert.equal(await ask(id, "transfer"), ++balance);
  };
  const assertRuns = async (id: string) => {
    assert.deepEqual([await ask(id, "add"), await ask(id, "stage")], [9, 16]);
  };

  await Promise.all([...hosts, ...others].map((id) => start(id, old)));
  for (const id of others) {
    await waitFor("the shards", () => ask(id, "balance"), (it) => `${it}` === "0");
  }
  await transfer();
  for (const id of hosts) {
    await start(id, Runtime.current);
    await transfer();
    await assertRuns(id);
  }

  assert.match(await mycnetAt(cluster, "a", "upgrade", "finalize"), /^0 /);
  for (const id of running.keys()) await assertRuns(id);
  await transfer();
  for (const id of running.keys()) {
    await waitFor(`${id} to be healthy`, () => ask(id, "health"), (it) => it.length === 0);
  }
});
