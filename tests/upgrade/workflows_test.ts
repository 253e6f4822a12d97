// Workflows beside release 3, which has none.
import assert from "node:assert/strict";
import { TestCluster } from "../harness/cluster.ts";
import type { Child } from "../harness/processes.ts";
import { Runtime } from "./runtimes.ts";

Deno.test("workflows need no finalization, and their runs survive a rollback", async () => {
  const ids = [..."abc"];
  await using old = await Runtime.of(3);
  await using cluster = await TestCluster.create(ids.map((id) => ({ id, type: "sclerotia" })));
  for (const id of ids) await cluster.declare(id, ids, { plugins: { greeter: undefined } });
  await using stack = new AsyncDisposableStack();
  const nodes: Record<string, Child> = {};
  const start = async (id: string, runtime: Runtime) => {
    await nodes[id]?.stop();
    nodes[id] = stack.use(runtime.start("workflow_node.ts", [cluster.configPath(id)]));
    await nodes[id].event("started");
  };
  const ask = async (id: string, command: string) => {
    await nodes[id].type(command);
    return [...new Set((await nodes[id].event(command)).results)];
  };
  await Promise.all(ids.map((id) => start(id, old)));
  assert.deepEqual(await ask("b", "add"), [1]);

  for (const id of "bc") await start(id, Runtime.current);
  await ask("b", "start");
  assert.deepEqual(await ask("a", "add"), [102]);

  // A killed node leaves rows in its journal, and a stopped one in its database.
  await nodes.b.kill();
  for (const id of "bc") await start(id, old);
  assert.deepEqual(await ask("b", "add"), [103]);

  for (const id of "bc") await start(id, Runtime.current);
  await ask("c", "finish");
  assert.deepEqual(await ask("c", "add"), [204]);
});
