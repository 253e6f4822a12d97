/**
 * The peak memory and the rate of hosts that have a memory limit, under full load.
 *
 *     deno run -A bench/memory_limit.ts [--limit 384] [--size 500000] [--no-flags] [--json]
 *
 * Three hosts have `--limit` MiB as `node.memoryLimit`, and the flags that the manifests set for it.
 * No cgroup enforces it: the peak is the largest VmHWM. 256 callers create `--size` keys of 200
 * bytes, and update a third as many at random. A second cluster gets that many waiting jobs, and
 * then a third as many while a worker runs. `--limit 65536 --no-flags` is the baseline.
 */
import { fileURLToPath } from "node:url";
import { memoryEnvironment } from "../cli/memory_flags.ts";
import { mebibyte } from "../core/kit/byte_size.ts";
import { freePorts } from "../tests/harness/ports.ts";
import { makeCluster } from "./lib/cluster.ts";
import type { BenchOptions } from "./lib/options.ts";
import { Program } from "./lib/program.ts";
import { addRows } from "./lib/progress.ts";
import type { Report } from "./lib/report.ts";
import { runBenches } from "./lib/run.ts";
import type { LimitedNode, Step } from "./programs/memory_limit.ts";

type Row = Report["rows"][number];

export interface Cluster {
  readonly hosts: readonly Program[];
  readonly client: Program;
}

/** The load runs in steps, so that a slow machine answers each in time. */
const stepSize = 50_000;

/** Starts three hosts with the memory limit of the options, and a client. */
export async function startCluster(
  stack: AsyncDisposableStack,
  options: BenchOptions,
  url: URL = new URL("./programs/memory_limit.ts", import.meta.url),
): Promise<Cluster> {
  const program = fileURLToPath(url);
  const voters = freePorts(3).map((port, at) => ({
    id: `host-${at}`,
    address: `127.0.0.1:${port}`,
  }));
  const members = voters.map(({ id }) => ({ id, type: "sclerotia" as const }));
  const { stateDir } = stack.use(
    await makeCluster([...members, { id: "client", type: "rhizomorph" }]),
  );
  const start = async (id: string, memoryLimit?: string, env?: Record<string, string>) => {
    const argument: LimitedNode = { id, stateDir, voters, memoryLimit };
    const command = [Deno.execPath(), "run", "--allow-all", program, JSON.stringify(argument)];
    return stack.use(await Program.command(command, { env }));
  };
  const env = options.noFlags ? {} : memoryEnvironment(options.limit * mebibyte);
  const hosts = await Promise.all(voters.map(({ id }) => start(id, `${options.limit}Mi`, env)));
  const client = await start("client");
  await client.ask("settled");
  return { hosts, client };
}

async function measure({ hosts, client }: Cluster, command: string, count: number): Promise<Row> {
  const askHosts = (what: string) => Promise.all(hosts.map((it) => it.ask<number>(what)));
  const cpuUs = async () => (await askHosts("cpuUs")).reduce((sum, it) => sum + it);
  const cpuUsBefore = await cpuUs();
  let refused = 0;
  let ms = 0;
  for (let left = count; left > 0; left -= stepSize) {
    const step = await client.ask<Step>(command, Math.min(left, stepSize));
    refused += step.refused;
    ms += step.ms;
  }
  return {
    peak: Math.max(...await askHosts("peak")) / mebibyte,
    perSecond: 1000 * count / ms,
    cpuUs: (await cpuUs() - cpuUsBefore) / count,
    refused,
  };
}

/** Measures hosts with a memory limit. */
export async function benchMemoryLimit(options: BenchOptions): Promise<Report> {
  const { size, limit, noFlags } = options;
  const third = Math.ceil(size / 3);
  const clusters = [
    [["create keys", "create", size], ["update random keys", "update", third]],
    [["add waiting jobs", "add", size], ["add jobs while a worker runs", "addAndWork", third]],
  ] as const;
  const rows: Row[] = [];
  for (const phases of clusters) {
    await using stack = new AsyncDisposableStack();
    const cluster = await startCluster(stack, options);
    for (const [what, command, count] of phases) {
      addRows(rows, { what, ...await measure(cluster, command, count) });
    }
  }
  return {
    bench: "memory_limit",
    what: `three hosts with a limit of ${limit} MiB, ${noFlags ? "without" : "with"} its flags; ` +
      `${size} keys or jobs, 256 callers`,
    columns: [
      { key: "what", title: "what" },
      { key: "peak", title: "peak resident MiB so far" },
      { key: "perSecond", title: "a second" },
      { key: "cpuUs", title: "CPU µs of all hosts for each" },
      { key: "refused", title: "refused attempts" },
    ],
    rows,
  };
}

if (import.meta.main) {
  await runBenches([benchMemoryLimit], { takesMinutes: 3, defaults: { size: 500_000 } });
}
