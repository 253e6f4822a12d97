/**
 * Only the rates of queues.ts and workflows.ts, beside BullMQ and Restate, with the CPU time that a
 * job and a run take in each of our processes.
 *
 *     deno run -A bench/work_rates.ts [--seconds 3] [--rounds 10] [--json]
 */
import { startOurs } from "./coordination.ts";
import { cpuOf } from "./lib/cpu.ts";
import type { BenchOptions } from "./lib/options.ts";
import type { Program } from "./lib/program.ts";
import type { Report } from "./lib/report.ts";
import { alternate, median, medianRatio } from "./lib/rounds.ts";
import { runBenches } from "./lib/run.ts";
import { jobPeers, startJobPeer } from "./queues.ts";
import { startPeer } from "./sessions.ts";

type Row = Report["rows"][number];

/** Measures the rates. */
export async function benchWorkRates(options: BenchOptions): Promise<Report> {
  return {
    bench: "work rates",
    what: "three hosts and their clients on one machine and disk",
    columns: ["what", "ours", "baseline", "times"].map((key) => ({ key, title: key })),
    rows: [...await jobs(options), ...await runs(options)],
  };
}

async function jobs(options: BenchOptions): Promise<Row[]> {
  await using stack = new AsyncDisposableStack();
  const program = new URL("./programs/queues.ts", import.meta.url);
  const { client, voters, startWorker } = await startOurs(stack, program);
  const worker = await startWorker();
  await worker.ask("work");
  await client.ask("settled", 1);
  const rows: Row[] = [];
  for (const peer of jobPeers.filter(([, server]) => server === "redis")) {
    await using peerStack = new AsyncDisposableStack();
    const [adder] = await startJobPeer(peerStack, peer, options) ?? [];
    if (adder !== undefined) {
      rows.push(await compare(`jobs/s, to ${peer[0]}`, client, adder, options));
    }
  }
  return [...rows, ...await cpuTimes("job", { client, worker }, voters, options)];
}

async function runs(options: BenchOptions): Promise<Row[]> {
  await using stack = new AsyncDisposableStack();
  const program = new URL("./programs/workflows.ts", import.meta.url);
  const { client, voters } = await startOurs(stack, program);
  const rows: Row[] = [];
  {
    await using peerStack = new AsyncDisposableStack();
    const peer = await startPeer(peerStack, "restate", options, { servers: 1 });
    if (peer !== undefined) {
      rows.push(await compare("runs/s, to Restate on one node", client, peer, options));
    }
  }
  return [...rows, ...await cpuTimes("run", { client }, voters, options)];
}

async function compare(
  what: string,
  own: Program,
  peer: Program,
  { seconds, rounds }: BenchOptions,
): Promise<Row> {
  const side = (it: Program) => () => it.ask<number>("rate", 1000 * seconds);
  const sides = { ours: side(own), theirs: side(peer) };
  await alternate(3, sides); // Warms up both.
  const { ours, theirs } = await alternate(Math.ceil(rounds / 2), sides);
  return { what, ours: median(ours), baseline: median(theirs), times: medianRatio(ours, theirs) };
}

/** The load lasts long enough to include writes to SQLite. */
async function cpuTimes(
  unit: string,
  callers: { readonly client: Program; readonly worker?: Program },
  hosts: readonly Program[],
  { seconds }: BenchOptions,
): Promise<Row[]> {
  const names = [...Object.keys(callers), ...hosts.map((_, at) => `host ${at + 1}`)];
  const { result: count, us } = await cpuOf([...Object.values(callers), ...hosts], async () => {
    const sinceMs = performance.now();
    const rate = await callers.client.ask<number>("rate", 4000 * seconds);
    return rate * (performance.now() - sinceMs) / 1000;
  });
  return names.map((name, at) => ({ what: `CPU µs for a ${unit}: ${name}`, ours: us[at] / count }));
}

if (import.meta.main) await runBenches([benchWorkRates]);
