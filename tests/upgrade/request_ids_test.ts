// Request ids with a node of the previous release.
import assert from "node:assert/strict";
import { TestCluster } from "../harness/cluster.ts";
import { mycnetAt } from "../harness/cluster_cli.ts";
import type { Child } from "../harness/processes.ts";
import { waitFor } from "../harness/wait.ts";
import { previousRelease } from "./releases.ts";
import { Runtime } from "./runtimes.ts";

Deno.test("an older node passes a request id on, and reads the jobs and runs that have one", async () => {
  await using old = await Runtime.of(previousRelease);
  await using cluster = await TestCluster.create([
    { id: "a", type: "sclerotia" },
    { id: "b", type: "rhizomorph" },
  ]);
  for (const id of ["a", "b"]) {
    await cluster.declare(id, ["a"], { plugins: { greeter: undefined } });
  }
  await using stack = new AsyncDisposableStack();
  const running = new Map<string, Child>();
  const start = async (id: string, runtime: Runtime) => {
    await running.get(id)?.stop();
    running.set(id, stack.use(runtime.start("request_node.ts", [cluster.configPath(id)])));
    await running.get(id)!.event("started");
  };
  let asked = 0;
  const ask = async (command: string) => {
    const line = `${command} ${++asked}`;
    await running.get("b")!.type(line);
    return (await running.get("b")!.event<{ answer: unknown }>(line)).answer;
  };

  await start("a", old);
  await start("b", Runtime.current);
  await waitFor("the bug", () => ask("fail"), (it) => it === "internal");
  for (const id of ["a", "b"]) {
    const found = await waitFor(
      `the line at ${id}`,
      () => mycnetAt(cluster, id, "logs", "--request", "q1"),
      (it) => / b error Service handler failed\..*planted/.test(it),
    );
    assert.doesNotMatch(found, / info /);
    assert.match(await mycnetAt(cluster, id, "status"), /^0 node /);
  }

  assert.equal(await ask("start"), null);
  await start("a", Runtime.current);
  assert.equal(await ask("start"), null);
  await start("a", old);
  assert.deepEqual(await ask("finish"), ["work-0", "work-0", "work-1", "work-1"]);
});
