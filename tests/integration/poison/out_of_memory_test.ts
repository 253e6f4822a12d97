// A real process runs out of memory in each kind of stored work, and a supervisor restarts it.
import assert from "node:assert/strict";
import { createNode } from "../../../mod.ts";
import { TestCluster } from "../../harness/cluster.ts";
import { rootPath, startDeno, startMycnet, taskPermissions } from "../../harness/processes.ts";
import { waitFor } from "../../harness/wait.ts";
import { images, report, upload } from "./program.ts";

function supervise(cluster: TestCluster): AsyncDisposable {
  const program = `${rootPath}tests/integration/poison/program.ts`;
  const limit = "--v8-flags=--max-old-space-size=128";
  const args = ["run", limit, ...taskPermissions("node"), program, cluster.configPath("a")];
  let isOver = false;
  let child;
  const running = (async () => {
    while (!isOver) {
      await using started = child = startDeno(args, { cwd: cluster.folder, patienceMs: 600_000 });
      await started.ended();
    }
  })();
  return {
    async [Symbol.asyncDispose]() {
      isOver = true;
      await child.kill();
      await running;
    },
  };
}

Deno.test("work that runs out of memory is set aside and retried, and other work finishes", async () => {
  await using cluster = await TestCluster.create([
    { id: "a", type: "sclerotia" },
    { id: "user", type: "rhizomorph" },
  ]);
  for (const id of ["a", "user"]) {
    await cluster.declare(id, ["a"], { plugins: { greeter: undefined } });
  }
  await using _host = supervise(cluster);
  await using node = await createNode({ config: cluster.configPath("user"), log() {} });
  const queue = node.queue(images);
  const mycnet = async (...args: string[]) => {
    await using command = startMycnet([
      ...args,
      "--node",
      "a",
      "--config",
      cluster.configPath("a"),
    ]);
    await command.ended();
    return [...command.stdout, ...command.stderr].join("\n");
  };
  const runKind = (place) => ({
    add: (id) => node.workflow(upload, id).start(place),
    isDone: async (id) => (await node.workflow(upload, id).get()).state === "completed",
    retry: ["workflows", "retry", "upload"],
  });
  const kinds = {
    job: {
      add: (id) => queue.add(null, { id }),
      isDone: async (id) => (await queue.get(id)).state === "completed",
      retry: ["queues", "retry", "images"],
    },
    timer: {
      add: (id) => node.session(report, id).order(),
      isDone: (id) => node.session(report, id).isBuilt(),
      retry: ["sessions", "retry", "report"],
    },
    step: runKind("step"),
    body: runKind("body"),
  };
  const setAside = /are (set aside|parked|stuck)/;
  await waitFor("the queue", () => queue.status());

  for (const [name, { add, isDone, retry }] of Object.entries(kinds)) {
    const id = `huge-${name}`;
    const neighbours = ["job", "timer", "step"].map((it) => [kinds[it], `${it}-beside-${name}`]);
    await Promise.all(neighbours.map(([kind, id]) => waitFor(id, () => kind.add(id), () => true)));
    await waitFor(id, () => add(id), () => true);
    // Each command takes a second of CPU time from the node's restarts.
    const isReported = (status) => setAside.test(status);
    await waitFor("health to report it", () => mycnet("status"), isReported, { intervalMs: 3000 });
    for (const [kind, id] of neighbours) await waitFor(id, () => kind.isDone(id));
    const crashes = Deno.readTextFileSync(`${cluster.folder}/crashes.log`).split("\n");
    const count = crashes.filter((it) => it === id).length;
    assert.ok(count === 3 || count === 4, `${id} has crashed ${count} times`);
    if (name === "timer") {
      assert.match(
        await mycnet("sessions", "timers", "report"),
        /huge-timer +build +build +parked/,
      );
      assert.match(await mycnet(...retry, "other"), /"other" of "report" has no parked timer/);
    }

    Deno.writeTextFileSync(`${cluster.folder}/fixed`, "");
    await mycnet(...retry, id);
    await waitFor("the retry", () => isDone(id));
    assert.doesNotMatch(await mycnet("status"), setAside);
    Deno.removeSync(`${cluster.folder}/fixed`);
  }
});
