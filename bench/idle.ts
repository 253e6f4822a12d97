/**
 * The cost of an idle node, beside that of an idle Serf agent.
 *
 *     deno run -A bench/idle.ts [--seconds 3] [--json]
 *
 * Three sclerotia and three rhizomorphs run as `mycnet node` processes with default settings, and
 * then share the machine with as many Serf agents. Measuring starts once V8 has returned the memory
 * of the start, and lasts ten times `--seconds`. CPU time and wake-ups are those of all threads, from
 * `/proc`, so this needs Linux. Packets are counted for the whole network namespace, with and
 * without the agents: run it in a namespace of its own for that column.
 */
import { join } from "node:path";
import { freePort } from "../tests/harness/ports.ts";
import { Child, nodeArguments, started, startMycnet } from "../tests/harness/processes.ts";
import { makeCluster } from "./lib/cluster.ts";
import type { BenchOptions } from "./lib/options.ts";
import { need } from "./lib/comparison.ts";
import type { Report } from "./lib/report.ts";
import { runBenches } from "./lib/run.ts";

const voters = ["voter-1", "voter-2", "voter-3"];
const workers = ["worker-1", "worker-2", "worker-3"];
/** The Raft group forms within this time, and V8 collects the garbage of the start twice. */
const settleMs = 60_000;
const packetsMs = 5000;

/** What a thread has used since it started. */
interface Usage {
  readonly cpuNs: number;
  readonly wakeUps: number;
}

/** Measures a process from now on. Threads end and take their counts along, so sample it often. */
class Meter {
  readonly #folder: string;
  readonly #latest = new Map<string, Usage>();
  readonly #first: ReadonlyMap<string, Usage>;

  constructor(pid: number) {
    this.#folder = `/proc/${pid}`;
    this.sample();
    this.#first = new Map(this.#latest);
  }

  get residentBytes(): number {
    return statusField(this.#folder, "VmRSS") * 1024;
  }

  sample(): void {
    for (const { name } of Deno.readDirSync(`${this.#folder}/task`)) {
      const thread = `${this.#folder}/task/${name}`;
      try {
        const cpuNs = parseInt(Deno.readTextFileSync(`${thread}/schedstat`));
        this.#latest.set(name, { cpuNs, wakeUps: statusField(thread, "voluntary_ctxt_switches") });
      } catch {
        // The thread has just ended.
      }
    }
  }

  used(what: keyof Usage): number {
    let sum = 0;
    for (const [thread, it] of this.#latest) {
      sum += it[what] - (this.#first.get(thread)?.[what] ?? 0);
    }
    return sum;
  }
}

/** Measures idle nodes and idle Serf agents over the same period. */
export async function benchIdle({ seconds }: BenchOptions): Promise<Report> {
  await need(["serf", "version"], "apt-get install serf");
  await using stack = new AsyncDisposableStack();
  const nodes = await startNodes(stack);
  await sleep(settleMs - packetsMs);
  const ourPackets = await packetsPerSecond(packetsMs);
  const agents = startAgents(stack, nodes.length);
  await sleep(3000);

  const groups = {
    "Serf agent": agents,
    rhizomorph: nodes.slice(voters.length),
    voter: nodes.slice(0, voters.length),
  };
  const meters = new Map([...nodes, ...agents].map((it) => [it, new Meter(it.pid)]));
  const sample = () => meters.forEach((it) => it.sample());
  const sampling = setInterval(sample, 2000);
  const periodMs = seconds * 10_000;
  const allPackets = await packetsPerSecond(periodMs);
  clearInterval(sampling);
  sample();
  const rows = Object.entries(groups).map(([what, children]) => {
    const used = children.map((it) => meters.get(it)!);
    const cpu = used.map((it) => it.used("cpuNs") / 1e4 / periodMs);
    return {
      what,
      cpu: mean(cpu),
      most: Math.max(...cpu),
      wakeUps: mean(used.map((it) => it.used("wakeUps") * 1000 / periodMs)),
      packets: (children === agents ? allPackets - ourPackets : ourPackets) / nodes.length,
      resident: mean(used.map((it) => it.residentBytes / 2 ** 20)),
    };
  });
  return {
    bench: "idle",
    what: `${voters.length} voters, ${workers.length} rhizomorphs and ${agents.length} Serf ` +
      `agents, idle for ${periodMs / 1000} s; means per process`,
    columns: [
      { key: "what", title: "what" },
      { key: "cpu", title: "% of a core" },
      { key: "most", title: "busiest" },
      { key: "ratio", title: "ours/Serf" },
      { key: "wakeUps", title: "wake-ups/s" },
      { key: "packets", title: "cluster's packets/s per member" },
      { key: "resident", title: "resident MiB" },
    ],
    rows: rows.map((row, at) => at === 0 ? row : { ...row, ratio: row.cpu / rows[0].cpu }),
  };
}

async function startNodes(stack: AsyncDisposableStack): Promise<Child[]> {
  const all = [
    ...voters.map((id) => ({ id, type: "sclerotia" as const })),
    ...workers.map((id) => ({ id, type: "rhizomorph" as const })),
  ];
  const { stateDir } = stack.use(await makeCluster(all));
  const addresses = all.map(() => `127.0.0.1:${freePort()}`);
  const children: Child[] = [];
  for (const [at, node] of all.entries()) {
    const config = join(stateDir, `${node.id}.json`);
    const mycnet = {
      node: { ...node, cluster: "bench", stateDir, bindAddress: addresses[at] },
      plugins: {
        admin: { bindAddress: "127.0.0.1:0" },
        static: { seeds: addresses.slice(0, voters.length) },
      },
    };
    await Deno.writeTextFile(config, JSON.stringify({ mycnet }));
    children.push(stack.use(startMycnet([...nodeArguments, "--config", config])));
  }
  await Promise.all(children.map(started));
  return children;
}

function startAgents(stack: AsyncDisposableStack, count: number): Child[] {
  const addresses = Array.from({ length: count }, () => `127.0.0.1:${freePort()}`);
  return addresses.map((address, at) =>
    stack.use(
      new Child("serf", [
        "agent",
        `-node=agent-${at}`,
        `-bind=${address}`,
        `-rpc-addr=127.0.0.1:${freePort()}`,
        "-retry-interval=1s",
        ...at === 0 ? [] : [`-retry-join=${addresses[0]}`],
      ]),
    )
  );
}

function statusField(folder: string, name: string): number {
  const status = Deno.readTextFileSync(`${folder}/status`);
  return Number(new RegExp(`^${name}:\\s*(\\d+)`, "m").exec(status)![1]);
}

/** Counts the packets on loopback, TCP's acknowledgements included. */
async function packetsPerSecond(ms: number): Promise<number> {
  const count = () => Number(/lo:\s*\d+\s+(\d+)/.exec(Deno.readTextFileSync("/proc/net/dev"))![1]);
  const before = count();
  await sleep(ms);
  return (count() - before) * 1000 / ms;
}

function mean(values: readonly number[]): number {
  return values.reduce((sum, it) => sum + it, 0) / values.length;
}

function sleep(ms: number): Promise<void> {
  return new Promise((resolve) => setTimeout(resolve, ms));
}

if (import.meta.main) await runBenches([benchIdle], { takesMinutes: 2 });
