// A loss in a folder of release 4 is repaired, and the previous release then takes the shards over.
import assert from "node:assert/strict";
import { DatabaseSync } from "node:sqlite";
import { TestCluster } from "../harness/cluster.ts";
import { mycnetAt } from "../harness/cluster_cli.ts";
import type { Child } from "../harness/processes.ts";
import { waitFor } from "../harness/wait.ts";
import { previousRelease } from "./releases.ts";
import { Runtime } from "./runtimes.ts";

/** Damages a job's row, and deletes the journal that could restore it. */
function damageJob(folder: string): void {
  using database = new DatabaseSync(`${folder}/sessions.db`);
  database.exec(`UPDATE rows SET value = x'00' WHERE key LIKE '"squares/job/%'`);
  for (const { name } of Deno.readDirSync(`${folder}/store`)) {
    if (name.startsWith("shards-mycnet.queues")) Deno.removeSync(`${folder}/store/${name}`);
  }
}

Deno.test(`accept-loss names a lost job, and release ${previousRelease} serves the repaired shard`, async () => {
  await using old = await Runtime.of(previousRelease);
  await using fourth = await Runtime.of(4);
  const hosts = ["a", "b", "c"];
  await using cluster = await TestCluster.create(
    hosts.map((id) => ({ id, type: "sclerotia" as const })),
  );
  for (const id of hosts) await cluster.declare(id, hosts, { plugins: { greeter: undefined } });
  await using stack = new AsyncDisposableStack();
  const running = new Map<string, Child>();
  const start = async (id: string, runtime: Runtime) => {
    running.set(id, stack.use(runtime.start("queue_node.ts", [cluster.configPath(id)])));
    await running.get(id)!.event("started");
  };
  let asked = 0;
  const ask = async (id: string, command: string) => {
    const line = `${command} ${++asked}`;
    await running.get(id)!.type(line);
    return (await running.get(id)!.event<{ answer: string }>(line)).answer;
  };
  const mycnet = async (...words: string[]) => {
    const printed = await mycnetAt(cluster, "a", "sessions", ...words);
    return printed.slice("0 ".length);
  };

  await start("a", fourth);
  assert.equal(await ask("a", "add"), 9);
  await running.get("a")!.stop();
  damageJob(`${cluster.stateDir}/nodes/a`);
  await start("a", Runtime.current);
  const isLost = (reasons) => /accept-loss mycnet.queues/.test(`${reasons}`);
  await waitFor("the advice", () => ask("a", "health"), isLost);
  const text = await mycnet("accept-loss", "mycnet.queues", "--yes");
  assert.match(text, /^ {2}Lost: the job "[^"]+" of "squares"$/m);
  assert.match(await mycnet("losses", "mycnet.queues"), /Lost: the job/);
  assert.equal(await ask("a", "add"), 9);

  await Promise.all([start("b", old), start("c", old)]);
  await waitFor("three copies of each shard", async () => {
    const { shards } = JSON.parse(await mycnet("mycnet.queues", "--json"));
    return shards.every(({ copies }) =>
      copies.filter((it) => it.role !== "catching up").length === 3
    );
  });
  for (const id of hosts) {
    await waitFor(`${id} to be healthy`, () => ask(id, "health"), (it) => it.length === 0);
  }
  await running.get("a")!.stop();
  assert.deepEqual([await ask("b", "add"), await ask("c", "stage")], [9, 16]);
});
