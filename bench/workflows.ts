/**
 * Workflows of three empty steps beside Restate and DBOS: three hosts and a client.
 *
 *     deno run -A bench/workflows.ts [--seconds 1] [--rounds 6] [--runs 3] [--json]
 *
 * A third of a million runs sleep for each of `--seconds`, and a tenth as many wait for jobs.
 * `--runs` is the number of hosts killed.
 */
import { freePorts } from "../tests/harness/ports.ts";
import { startOurs } from "./coordination.ts";
import { peerCommand } from "./lib/comparison.ts";
import { delay } from "./lib/delay.ts";
import type { Memory } from "./lib/memory.ts";
import type { BenchOptions } from "./lib/options.ts";
import { Program } from "./lib/program.ts";
import { addRows } from "./lib/progress.ts";
import type { Report } from "./lib/report.ts";
import { alternate, median, quantile, ratioOfMedians } from "./lib/rounds.ts";
import { runBenches } from "./lib/run.ts";
import { startPeer } from "./sessions.ts";

type Row = Report["rows"][number];
type Cluster = Awaited<ReturnType<typeof startOurs>>;

/** Measures workflows. Each part has a new cluster. */
export async function benchWorkflows(options: BenchOptions): Promise<Report> {
  const rows: Row[] = [];
  for (const part of [speed, failover, sleeping, waitingForJobs]) {
    await using stack = new AsyncDisposableStack();
    const cluster = await startOurs(stack, new URL("./programs/workflows.ts", import.meta.url));
    addRows(rows, ...await part(cluster, options));
  }
  return {
    bench: "workflows",
    what: "three hosts and a client on one machine and disk",
    columns: ["what", "ours", "baseline", "times"].map((key) => ({ key, title: key })),
    rows,
  };
}

function rowOf(what: string, ours: number[], theirs: number[]): Row {
  return {
    what,
    ours: median(ours),
    baseline: median(theirs),
    times: ratioOfMedians(ours, theirs),
  };
}

async function startDbos(
  stack: AsyncDisposableStack,
  options: BenchOptions,
): Promise<Program | undefined> {
  const ports = freePorts(2);
  if (!await startPeer(stack, "postgres", options, { hasStandby: false, ports })) return undefined;
  const command = await peerCommand(stack, "dbos.mjs", options.install);
  return stack.use(await Program.command([...command, JSON.stringify({ port: ports[0] })]));
}

async function speed({ client }: Cluster, options: BenchOptions): Promise<Row[]> {
  const rows: Row[] = [];
  const loads = [["runs/s", "rate", 1000], ["ms for one run", "latency", 100]] as const;
  for (const name of ["DBOS", "Restate on one node"]) {
    await using stack = new AsyncDisposableStack();
    const peer = name === "DBOS"
      ? await startDbos(stack, options)
      : await startPeer(stack, "restate", options, { servers: 1 });
    if (peer === undefined) continue;
    for (const [what, command, size] of loads) {
      const side = (it: Program) => () => it.ask<number>(command, size * options.seconds);
      const sides = { ours: side(client), theirs: side(peer) };
      await alternate(2, sides); // Warms up both.
      const { ours, theirs } = await alternate(Math.ceil(options.rounds / 2), sides);
      addRows(rows, rowOf(`${what}, to ${name}`, ours, theirs));
    }
  }
  const [long, short] = [
    await client.ask<number>("stepMs", 10_000),
    await client.ask<number>("stepMs", 10),
  ];
  return [...rows, rowOf("ms per step in a run of 10,000 steps, to 10", [long], [short])];
}

async function failover(
  { client, voters: [...voters], start }: Cluster,
  { runs }: BenchOptions,
): Promise<Row[]> {
  const took: number[] = [];
  for (let at = 0; at < runs; at++) {
    took.push(...await client.ask<number[]>("kill", voters[at % 3].pid));
    voters[at % 3] = await start(at % 3);
    await client.ask("settled");
  }
  const what = `ms from SIGKILL of a host until its runs continue, p99 of ${took.length}`;
  return [{ what, ours: quantile(took, 0.99) }];
}

async function sleeping({ client, voters }: Cluster, { seconds }: BenchOptions): Promise<Row[]> {
  const step = Math.ceil(seconds * 1e5 / 6);
  const measure = async (steps: number) => {
    for (let at = 0; at < steps; at++) await client.ask("fill", step);
    const resident = await Promise.all(voters.map((it) => it.ask<number>("resident")));
    const rate = await client.ask<number>("rate", 3000 * seconds);
    return { mib: [Math.max(...resident) / 2 ** 20], rate: [rate] };
  };
  const [small, large] = [await measure(2), await measure(18)];
  const sizes = `with ${20 * step} sleeping runs, to ${2 * step}`;
  return [
    rowOf(`MiB of the largest host ${sizes}`, large.mib, small.mib),
    rowOf(`runs/s ${sizes}`, large.rate, small.rate),
  ];
}

async function waitingForJobs(
  { client, voters }: Cluster,
  { seconds }: BenchOptions,
): Promise<Row[]> {
  const step = Math.ceil(seconds * 1e4 / 3);
  const measure = async (steps: number): Promise<Memory[]> => {
    for (let at = 0; at < steps; at++) await client.ask("fillWithJobs", step);
    await delay(20_000 * seconds); // V8 gives memory back after half a minute without work.
    return await Promise.all(voters.map((it) => it.ask<Memory>("memory")));
  };
  const small = await measure(1);
  const large = await measure(9);
  const sizes = `with ${10 * step} runs that wait for jobs, to ${step}`;
  return (["held", "resident"] as const).map((kind) => {
    const mib = (hosts: Memory[]): number[] => [Math.max(...hosts.map((it) => it[kind])) / 2 ** 20];
    return rowOf(`${kind} MiB of the largest idle host ${sizes}`, mib(large), mib(small));
  });
}

if (import.meta.main) {
  await runBenches([benchWorkflows], {
    takesMinutes: 5,
    defaults: { seconds: 1, rounds: 6, runs: 3 },
  });
}
