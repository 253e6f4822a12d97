/**
 * Whether the cost of a key watch, a job run and a lock hand-over depends on the size of the store,
 * the job list or the queue. The target is at most 1.5 times the cost at ten times the size.
 *
 *     deno run -A bench/scaling.ts [--seconds 3] [--rounds 10] [--json]
 *
 * Each size has its own cluster of three voters or three etcd members, and a client that has all the
 * jobs and waiters. The two clusters take turns. CPU time is that of all four processes, read from
 * Linux's /proc. etcd runs without fsync, so compare sizes here, not engines.
 */
import { existsSync, readdirSync, readFileSync } from "node:fs";
import { etcdMissing, EtcdServer } from "../tests/harness/etcd.ts";
import { freePorts } from "../tests/harness/ports.ts";
import { makeCluster } from "./lib/cluster.ts";
import type { BenchOptions } from "./lib/options.ts";
import { Program } from "./lib/program.ts";
import type { Report } from "./lib/report.ts";
import { alternate, median, ratioOfMedians } from "./lib/rounds.ts";
import { runBenches } from "./lib/run.ts";
import type { ScalingNode, ScalingRound, Subject } from "./programs/scaling.ts";

type Row = Report["rows"][number];
type Engine = "raft" | "etcd";

interface Cluster {
  readonly client: Program;
  /** Of the client and the servers. */
  readonly pids: readonly number[];
}

/** The cost of one operation. */
interface Cost {
  readonly cpuMs: number;
  readonly ms: number;
}

/** The smaller size of each subject. The larger is ten times that. */
const subjects: readonly { subject: Subject; title: string; unit: string; size: number }[] = [
  { subject: "lock", title: "lock hand-over", unit: "waiters", size: 100 },
  { subject: "job", title: "job run", unit: "jobs", size: 100 },
  { subject: "watch", title: "key watch", unit: "keys", size: 5000 },
];

/** Measures how costs grow with size. */
export async function benchScaling(options: BenchOptions): Promise<Report> {
  const rows = await measure("raft", options);
  const missing = etcdMissing();
  if (missing === undefined) rows.push(...await measure("etcd", options));
  else console.error(`scaling: etcd SKIPPED: ${missing}`);
  return {
    bench: "scaling",
    what: "ms for one operation at two sizes; CPU time is that of three servers and a client; " +
      `medians of ${options.rounds} rounds, ${options.seconds} s in all for each size`,
    columns: ["engine", "what", "sizes", "small", "large", "times", "target"]
      .map((key) => ({ key, title: key })),
    rows,
  };
}

async function measure(engine: Engine, { seconds, rounds }: BenchOptions): Promise<Row[]> {
  await using stack = new AsyncDisposableStack();
  const [small, large] = [await startCluster(stack, engine), await startCluster(stack, engine)];
  const roundMs = seconds * 1000 / rounds;
  const sides = { small: () => round(small, roundMs), large: () => round(large, roundMs) };
  const rows: Row[] = [];
  for (const { subject, title, unit, size } of subjects) {
    await small.client.ask("prepare", { subject, size });
    await large.client.ask("prepare", { subject, size: size * 10 });
    await alternate(Math.ceil(rounds / 2), sides); // Warms up both.
    const got = await alternate(rounds, sides);
    for (const { client } of [small, large]) await client.ask("finish");
    const sizes = `${
      [size, size * 10].map((it) => it.toLocaleString("en-US")).join(" and ")
    } ${unit}`;
    for (const [key, name] of [["cpuMs", "CPU time"], ["ms", "latency"]] as const) {
      const [few, many] = [got.small, got.large].map((costs) => costs.map((it) => it[key]));
      const figures = { small: median(few), large: median(many), times: ratioOfMedians(many, few) };
      rows.push({ engine, what: `${title}, ${name}`, sizes, ...figures, target: "1.5 times" });
    }
  }
  return rows;
}

async function round({ client, pids }: Cluster, roundMs: number): Promise<Cost> {
  const total = (): number => pids.reduce((sum, pid) => sum + cpuMsOf(pid), 0);
  const before = total();
  const { operations, ms } = await client.ask<ScalingRound>("round", roundMs);
  return { cpuMs: (total() - before) / operations, ms };
}

/** The CPU time of a process's threads and descendants. */
function cpuMsOf(pid: number): number {
  let ms = 0;
  for (const thread of readdirSync(`/proc/${pid}/task`)) {
    const read = (file: string): string =>
      readFileSync(`/proc/${pid}/task/${thread}/${file}`, "utf8");
    try {
      ms += parseInt(read("schedstat")) / 1e6;
      for (const child of read("children").match(/\d+/g) ?? []) ms += cpuMsOf(Number(child));
    } catch (error) {
      if (existsSync(`/proc/${pid}/task/${thread}`)) throw error; // Otherwise it has just ended.
    }
  }
  return ms;
}

async function startCluster(stack: AsyncDisposableStack, engine: Engine): Promise<Cluster> {
  const members = engine === "etcd" ? await EtcdServer.startThree(stack) : undefined;
  const voters = (members === undefined ? freePorts(3) : [])
    .map((port, i) => ({ id: `voter-${i}`, address: `127.0.0.1:${port}` }));
  const full = voters.map(({ id }) => ({ id, type: "sclerotia" as const }));
  const { stateDir } = stack.use(
    await makeCluster([...full, { id: "client", type: "rhizomorph" }]),
  );
  const program = new URL("./programs/scaling.ts", import.meta.url);
  const endpoints = members?.map((it) => it.endpoint);
  const start = async (id: string): Promise<Program> =>
    stack.use(
      await Program.start(program, { id, stateDir, voters, endpoints } satisfies ScalingNode),
    );
  const servers = members?.map((it) => it.child) ??
    await Promise.all(voters.map(({ id }) => start(id)));
  const client = await start("client");
  return { client, pids: [client, ...servers].map((it) => it.pid) };
}

if (import.meta.main) await runBenches([benchScaling]);
