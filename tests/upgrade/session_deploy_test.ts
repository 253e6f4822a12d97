// A new version of an application is deployed together with the upgrade from release 3.
import assert from "node:assert/strict";
import { TestCluster } from "../harness/cluster.ts";
import type { Child } from "../harness/processes.ts";
import { Runtime } from "./runtimes.ts";

Deno.test("hosts of release 3 answer unchanged methods, and their shards do not move", async () => {
  const ids = [..."abc"];
  await using old = await Runtime.of(3);
  await using cluster = await TestCluster.create(ids.map((id) => ({ id, type: "sclerotia" })));
  await using stack = new AsyncDisposableStack();
  const running = new Map<string, Child>();
  const start = async (id: string, runtime: Runtime, version: number) => {
    await running.get(id)?.stop();
    const child = stack.use(runtime.start("cart_node.ts", [cluster.configPath(id), `${version}`]));
    running.set(id, child);
    await child.event("started");
  };
  let round = 0;
  const call = async (id: string, method: string, timeout = "80s") => {
    await running.get(id)!.type(`${++round} ${method} ${timeout}`);
    return (await running.get(id)!.event<{ outcomes: unknown[] }>(`${round}`)).outcomes;
  };
  for (const id of ids) await cluster.declare(id, ids, { plugins: { greeter: undefined } });
  await Promise.all(ids.map((id) => start(id, old, 1)));
  assert.deepEqual(await call("a", "add"), [1]);

  await start("a", Runtime.current, 2);
  assert.deepEqual(await call("a", "add"), [2]);
  assert.deepEqual(await call("b", "add"), [3]);
  assert.ok((await call("a", "size", "2s")).includes("unavailable"));

  // Without release 3, the new method is answered although two hosts still lack it.
  for (const id of "bc") await start(id, Runtime.current, 1);
  assert.deepEqual(await call("a", "size"), [3]);
  assert.deepEqual(await call("a", "repeat"), ["not_finalized"]);

  // Release 3 reads the records of the shards that have moved.
  for (const id of ids) await start(id, old, 1);
  assert.deepEqual(await call("b", "add"), [4]);
});
