/**
 * Job queues beside BullMQ and pg-boss: three hosts, one adding process and one worker process.
 *
 *     deno run -A bench/queues.ts [--seconds 1] [--rounds 4] [--runs 1] [--json]
 *
 * 256 adders add jobs of 100 bytes, which count when they are completed. The backlog has a third of
 * a million jobs for each of `--seconds`. `--runs` is the number of workers killed, and frozen.
 * pg-boss needs Node 22.
 */
import { freePorts } from "../tests/harness/ports.ts";
import { startOurs } from "./coordination.ts";
import { peerCommand } from "./lib/comparison.ts";
import { delay } from "./lib/delay.ts";
import type { BenchOptions } from "./lib/options.ts";
import { Program } from "./lib/program.ts";
import { addRows } from "./lib/progress.ts";
import type { Report } from "./lib/report.ts";
import { alternate, median, ratioOfMedians } from "./lib/rounds.ts";
import { runBenches } from "./lib/run.ts";
import { startPeer } from "./sessions.ts";

type Row = Report["rows"][number];
type Cluster = Awaited<ReturnType<typeof startOurs>>;
type Pair = readonly [adder: Program, worker: Program];

/** The name, server and settings of each peer. */
export const jobPeers = [
  ["BullMQ with appendfsync always and a replica", "redis", {}],
  ["BullMQ with Redis's defaults", "redis", { isDurable: false }],
  ["pg-boss", "postgres", { hasStandby: false }],
] as const;

/** Measures queues. */
export async function benchQueues(options: BenchOptions): Promise<Report> {
  await using stack = new AsyncDisposableStack();
  const cluster = await startOurs(stack, new URL("./programs/queues.ts", import.meta.url));
  const rows = [...await idle(cluster, options), ...await failures(cluster, options)];
  const ours = [cluster.client, await cluster.startWorker()] as const;
  await ours[1].ask("work");
  for (const peer of jobPeers) addRows(rows, ...await compare(ours, peer, options));
  addRows(rows, ...await backlog(cluster, options));
  return {
    bench: "queues",
    what: "three hosts, an adder and a worker on one machine and disk",
    columns: ["what", "ours", "baseline", "times"].map((key) => ({ key, title: key })),
    rows,
  };
}

function rowOf(what: string, ours: number, baseline: number): Row {
  return { what, ours, baseline, times: ours / baseline };
}

/** Starts a peer with its adder and worker. Returns undefined if it is not installed. */
export async function startJobPeer(
  stack: AsyncDisposableStack,
  [, server, settings]: typeof jobPeers[number],
  options: BenchOptions,
): Promise<Pair | undefined> {
  const ports = freePorts(2);
  if (!await startPeer(stack, server, options, { ...settings, ports })) return undefined;
  const command = await peerCommand(stack, "jobs.mjs", options.install);
  const start = async () =>
    stack.use(await Program.command([...command, JSON.stringify({ server, port: ports[0] })]));
  const adder = await start();
  const worker = await start();
  await worker.ask("work");
  return [adder, worker];
}

async function compare(
  own: Pair,
  peer: typeof jobPeers[number],
  options: BenchOptions,
): Promise<Row[]> {
  await using stack = new AsyncDisposableStack();
  const [name, server] = peer;
  const other = await startJobPeer(stack, peer, options);
  if (other === undefined) return [];
  const measure = async (what: string, at: number, command: string, argument: number) => {
    const side = (it: Program) => () => it.ask<number>(command, argument);
    const sides = { ours: side(own[at]), theirs: side(other[at]) };
    await alternate(1, sides); // Warms up both.
    const { ours, theirs } = await alternate(options.rounds, sides);
    return {
      ...rowOf(`${what}, to ${name}`, median(ours), median(theirs)),
      times: ratioOfMedians(ours, theirs),
    };
  };
  const latency = server === "redis"
    ? [await measure("ms to a job's start", 1, "latency", 200 * options.seconds)]
    : [];
  return [await measure("jobs/s", 0, "rate", 1000 * options.seconds), ...latency];
}

/** The CPU time of all four processes, with a worker on each of 0, 1 and 100 queues. */
async function idle({ client, voters }: Cluster, { seconds }: BenchOptions): Promise<Row[]> {
  const usedUs = async () =>
    (await Promise.all(
      [client, ...voters].map((it) => it.ask<number>("cpu")),
    )).reduce((a, b) => a + b);
  const share = async () => {
    await delay(12_000 * seconds); // V8 collects garbage after half a minute.
    const before = await usedUs();
    await delay(6000 * seconds);
    return (await usedUs() - before) / (60_000 * seconds);
  };
  const shares = [await share()];
  for (const more of [1, 99]) {
    await client.ask("idle", more);
    await client.ask("settled", 1);
    shares.push(await share());
  }
  return [0, 1].map((it) =>
    rowOf(`idle % of a core with 100 queues, to ${it}`, shares[2], shares[it])
  );
}

async function failures({ client, startWorker }: Cluster, { runs }: BenchOptions): Promise<Row[]> {
  const rows: Row[] = [];
  for (const signal of ["SIGKILL", "SIGSTOP"]) {
    const took: number[] = [];
    while (took.length < runs) {
      const worker = await startWorker();
      await worker.ask("hold");
      took.push(await client.ask("rescue", [worker.pid, signal]));
      if (signal === "SIGSTOP") Deno.kill(worker.pid, "SIGKILL");
    }
    addRows(rows, {
      what: `ms from ${signal} of a worker until its job runs, slowest of ${runs}`,
      ours: Math.max(...took),
    });
  }
  return rows;
}

async function backlog({ client, voters }: Cluster, { seconds }: BenchOptions): Promise<Row[]> {
  const step = Math.ceil(seconds * 1e5 / 3);
  const measure = async (steps: number) => {
    for (let at = 0; at < 2 * steps; at++) await client.ask("fill", step / 2);
    const resident = await Promise.all(voters.map((it) => it.ask<number>("resident")));
    return {
      mib: Math.max(...resident) / 2 ** 20,
      rate: await client.ask<number>("workOff", step / 2),
    };
  };
  await client.ask("pause");
  const [small, large] = [await measure(1), await measure(9.5)];
  const sizes = `with ${10 * step} waiting jobs, to ${step}`;
  return [
    rowOf(`MiB of the largest host ${sizes}`, large.mib, small.mib),
    rowOf(`jobs completed/s ${sizes}`, large.rate, small.rate),
  ];
}

if (import.meta.main) {
  await runBenches([benchQueues], {
    takesMinutes: 4,
    defaults: { seconds: 1, rounds: 4, runs: 1 },
  });
}
