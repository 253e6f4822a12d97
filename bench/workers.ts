/**
 * Workers: a call's CPU time on Deno and on Node.js, and what `mycnet node --workers 1` adds.
 *
 *     deno run -A bench/workers.ts [--seconds 2] [--rounds 7] [--in-flight 1,64] [--json]
 *
 * Both run the npm package, over TLS. The CPU time is that of all threads of a worker, which answers
 * or makes empty calls. Its peer is a full node on Deno. Node.js is the one that
 * `deno task test:all --install` brings, or `MYCNET_NODE_JS`. Linux only.
 *
 * The second table needs two idle cores. Its handler computes for a few milliseconds, so that the
 * caller takes little of them.
 */
import { join } from "node:path";
import { connect, createNode } from "../mod.ts";
import { nodeJs } from "../tests/harness/node_js.ts";
import { freePorts } from "../tests/harness/ports.ts";
import { Child, nodeArguments, rootPath, unstableFlags } from "../tests/harness/processes.ts";
import { install, launcherEnv, launcherPath } from "./installed.ts";
import { makeCluster } from "./lib/cluster.ts";
import { threadCpuUs } from "./lib/cpu.ts";
import type { BenchOptions } from "./lib/options.ts";
import type { Report } from "./lib/report.ts";
import { alternate, median, ratioOfMedians } from "./lib/rounds.ts";
import { runBenches } from "./lib/run.ts";
import app, { keepCalling, work } from "./programs/workers.ts";

const runtimes: Readonly<Record<string, readonly string[]>> = {
  deno: [Deno.execPath(), "run", "--allow-all", ...unstableFlags],
  node: [nodeJs],
};
const workerProgram = `import { createNode } from "@mycnet/runtime";
import app from "./app.ts";
const [id, seed] = process.argv.slice(2);
await using node = await createNode({ node: { id }, plugins: { static: { seeds: [seed] } } });
app(node);
console.log('{"event":"started"}');
for await (const _ of process.stdin);`;
const timeout = "60s";
/** The calls in flight of the second table. Both processes always have one waiting. */
const computingCalls = 16;

async function makeProject(folder: string): Promise<void> {
  await install(folder);
  const source = await Deno.readTextFile(`${rootPath}bench/programs/workers.ts`);
  const write = (name: string, text: string) => Deno.writeTextFile(join(folder, name), text);
  await write("app.ts", source.replace("../../mod.ts", "@mycnet/runtime"));
  await write("worker.js", workerProgram);
  await write("package.json", '{ "type": "module", "dependencies": { "@mycnet/runtime": "*" } }');
}

/** Measures the CPU time of a call in a worker on each runtime. */
export async function benchRuntimes({ seconds, rounds, inFlight }: BenchOptions): Promise<Report> {
  const ids = Object.keys(runtimes);
  await using cluster = await makeCluster([
    { id: "full", type: "sclerotia" },
    ...ids.map((id) => ({ id, type: "rhizomorph" as const })),
  ]);
  const cwd = cluster.stateDir;
  await makeProject(cwd);
  await using full = await createNode({ cwd, node: { id: "full" }, log: () => {} });
  app(full);
  await using running = new AsyncDisposableStack();
  const workers = new Map(ids.map((id) => {
    const [program, ...args] = [...runtimes[id], "worker.js", id, full.addresses[0]];
    return [id, running.use(new Child(program, args, { cwd }))];
  }));
  await Promise.all(workers.values().map((it) => it.event("started")));

  const client = full.client(work);
  const ms = seconds * 1000;
  const roles = {
    answers: (node: string, calls: number) =>
      keepCalling(() => client.echo("", { node, timeout }), calls, ms),
    calls: (node: string, calls: number) =>
      client.callBack({ node: full.id, calls, ms }, { node, timeout }),
  };
  const rows = [];
  for (const [role, run] of Object.entries(roles)) {
    for (const calls of inFlight) {
      const measure = (id: string) => async (): Promise<number> => {
        const beforeUs = threadCpuUs([workers.get(id)!]);
        const count = await run(id, calls);
        return (threadCpuUs([workers.get(id)!]) - beforeUs) / count;
      };
      const sides = { deno: measure("deno"), node: measure("node") };
      await alternate(1, sides);
      const { deno, node } = await alternate(rounds, sides);
      const ratio = ratioOfMedians(node, deno);
      rows.push({ role, calls, deno: median(deno), node: median(node), ratio });
    }
  }
  return {
    bench: "runtimes",
    what: `a worker's CPU time for an empty call, medians of ${rounds} rounds`,
    columns: [
      { key: "role", title: "the worker" },
      { key: "calls", title: "in flight" },
      { key: "deno", title: "Deno µs" },
      { key: "node", title: "Node.js µs" },
      { key: "ratio", title: "Node.js/Deno" },
    ],
    rows,
  };
}

/** Starts a cluster of one node with these options, and returns what measures its calls a second. */
async function startComputing(
  running: AsyncDisposableStack,
  options: readonly string[],
  ms: number,
): Promise<() => Promise<number>> {
  const { stateDir: cwd } = running.use(await makeCluster([{ id: "a", type: "sclerotia" }]));
  await makeProject(cwd);
  const bind = `--bind=127.0.0.1:${freePorts(1)[0]}`;
  const args = [launcherPath, ...nodeArguments, "app.ts", bind, ...options];
  const group = running.use(new Child("node", args, { cwd, env: launcherEnv }));
  const lastId = options.length === 0 ? "a" : "a-w1";
  for (const id of new Set(["a", lastId])) {
    await group.json(id, (it) => it.event === "started" && it.id === id || undefined);
  }
  const client = running.use(await connect({ cwd, log: () => {} })).client(work);
  await client.echo("", { node: lastId, timeout });
  return async () => {
    const beganMs = performance.now();
    const count = await keepCalling(() => client.compute(null, { timeout }), computingCalls, ms);
    return count / (performance.now() - beganMs) * 1000;
  };
}

/** Measures a node with one worker beside a node alone. */
export async function benchCores({ seconds, rounds }: BenchOptions): Promise<Report> {
  await using running = new AsyncDisposableStack();
  const sides = {
    alone: await startComputing(running, [], seconds * 1000),
    withWorker: await startComputing(running, ["--workers=1"], seconds * 1000),
  };
  await alternate(1, sides);
  const { alone, withWorker } = await alternate(rounds, sides);
  return {
    bench: "cores",
    what: `calls a second of a handler that is bound by CPU, medians of ${rounds} rounds`,
    columns: [
      { key: "alone", title: "the node alone" },
      { key: "withWorker", title: "--workers 1" },
      { key: "ratio", title: "ratio" },
    ],
    rows: [{
      alone: median(alone),
      withWorker: median(withWorker),
      ratio: ratioOfMedians(withWorker, alone),
    }],
  };
}

if (import.meta.main) {
  const defaults = { seconds: 2, rounds: 7, inFlight: [1, 64] };
  await runBenches([benchRuntimes, benchCores], { takesMinutes: 4, defaults });
}
