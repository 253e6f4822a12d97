/**
 * Agreement beside etcd: three voters and a client each, all on this machine and one disk.
 *
 *     deno run -A bench/coordination.ts [--seconds 4] [--rounds 4] [--runs 10] [--json]
 *
 * Values have 256 bytes (ours random ones, since links compress), under 1,000 keys. Ours speak mutual TLS, as they come; etcd speaks in the
 * clear, as it comes, with its Go client (apt-get install etcd-server golang-go golang-etcd-server-dev).
 * Many clients are as many calls under way from one process. `--runs` says how often a leader is
 * killed; etcd's at most 20 times, since each takes seconds. The outage lasts from the kill until a write is
 * answered that started with it. etcd's client repeats that write every 100 ms. Last, ours take a third of a million
 * writes for each of `--seconds`, to see whether memory and disk grow.
 *
 * Floor: a write takes four messages and two calls of fdatasync, each 0.28 ms through Deno's thread
 * pool. A lock with its release takes two writes.
 */
import { readdirSync, statSync } from "node:fs";
import { join } from "node:path";
import { fileURLToPath } from "node:url";
import { etcdMissing } from "../tests/harness/etcd.ts";
import { freePorts } from "../tests/harness/ports.ts";
import { Child, tempFolder } from "../tests/harness/processes.ts";
import { makeCluster } from "./lib/cluster.ts";
import { delay } from "./lib/delay.ts";
import type { Round } from "./lib/load.ts";
import { run } from "./lib/loopback.ts";
import { collectFlag, type Memory } from "./lib/memory.ts";
import type { BenchOptions } from "./lib/options.ts";
import { PeerMissing } from "./lib/comparison.ts";
import { Program } from "./lib/program.ts";
import { addRows } from "./lib/progress.ts";
import type { Report } from "./lib/report.ts";
import { alternate, median, quantile, ratioOfMedians } from "./lib/rounds.ts";
import { runBenches } from "./lib/run.ts";
import type { GroupNode, Settled } from "./programs/coordination.ts";

type Row = Report["rows"][number];

/** Three voters and their client. */
interface Group<Voter = Pick<Child, "pid" | "freeze" | "thaw">> {
  readonly client: Program;
  readonly voters: Voter[];
  readonly folder: string;
  start(place: number): Voter | Promise<Voter>;
}

const places = [0, 1, 2];
const subjects = [
  { title: "durable writes/s, 1 client", what: "write", inFlight: 1, target: "1.2 times" },
  { title: "durable writes/s, 256 clients", what: "write", inFlight: 256, target: "6 times" },
  { title: "linearizable reads/s, 256 clients", what: "read", inFlight: 256, target: "6 times" },
  { title: "locks taken and released/s", what: "lock", inFlight: 1, target: "1.2 times" },
];

/** Measures agreement. */
export async function benchCoordination(options: BenchOptions): Promise<Report> {
  await using stack = new AsyncDisposableStack();
  const ours = await startOurs(stack);
  const etcd = await startEtcd(stack, options).catch((error) => {
    if (!(error instanceof PeerMissing)) throw error;
    console.error(`coordination: etcd SKIPPED: ${error.message}`);
    return undefined;
  });
  const rows = await rates(ours, etcd, options);
  const pauseMs = options.seconds * 1000;
  addRows(rows, {
    what: `new terms when a follower is back from ${options.seconds} s of SIGSTOP`,
    ours: await termsByPause(ours, pauseMs),
    etcd: etcd && await termsByPause(etcd, pauseMs),
    target: "0",
  });
  const ourMs = await failovers(ours, options.runs);
  const theirMs = etcd && await failovers(etcd, Math.min(20, options.runs));
  for (const [percent, target] of [[50, "350"], [99, "500"]] as const) {
    addRows(rows, {
      what: `ms from kill -9 of the leader to a write's answer, p${percent} of ${options.runs}`,
      ours: quantile(ourMs, percent / 100),
      etcd: theirMs && quantile(theirMs, percent / 100),
      target,
    });
  }
  addRows(rows, ...await growth(ours, Math.round(options.seconds * 1e6 / 3)));
  return {
    bench: "coordination",
    what: "three voters and a client on one machine and disk, values of 256 bytes; rates are " +
      `medians of ${options.rounds} rounds, ${options.seconds} s in all for each side`,
    columns: ["what", "ours", "etcd", "times", "target"].map((key) => ({ key, title: key })),
    rows,
  };
}

async function rates(ours: Group, etcd: Group | undefined, options: BenchOptions): Promise<Row[]> {
  const { seconds, rounds } = options;
  const rows: Row[] = [];
  for (const { title, what, inFlight, target } of subjects) {
    const load = { what, inFlight, ms: seconds * 1000 / rounds };
    const side = (group?: Group) => async () =>
      (await group?.client.ask<Round>("load", load))?.perSecond ?? NaN;
    const sides = { ours: side(ours), etcd: side(etcd) };
    await alternate(Math.ceil(rounds / 2), sides); // Warms up both.
    const got = await alternate(rounds, sides);
    const beside = etcd && { etcd: median(got.etcd), times: ratioOfMedians(got.ours, got.etcd) };
    addRows(rows, { what: title, ours: median(got.ours), ...beside, target });
  }
  return rows;
}

async function termsByPause({ client, voters }: Group, ms: number): Promise<number> {
  const { leader, term } = await client.ask<Settled>("settled");
  const follower = voters[(leader + 1) % voters.length];
  await follower.freeze();
  await delay(ms);
  follower.thaw();
  await delay(ms);
  return (await client.ask<Settled>("settled")).term - term;
}

async function failovers({ client, voters, start }: Group, times: number): Promise<number[]> {
  const took: number[] = [];
  while (took.length < times) {
    const { leader } = await client.ask<Settled>("settled");
    await client.ask("write");
    Deno.kill(voters[leader].pid, "SIGKILL");
    const sinceMs = performance.now();
    await client.ask("write");
    took.push(performance.now() - sinceMs);
    voters[leader] = await start(leader);
  }
  return took;
}

/** Both rise and fall between snapshots, so the most of each half of the writes is told. */
async function growth({ client, voters, folder }: Group<Program>, writes: number): Promise<Row[]> {
  const { leader } = await client.ask<Settled>("settled");
  const rows: Row[] = [];
  for (const half of ["first", "second"]) {
    let [held, disk] = [0, 0];
    for (let made = 0; made < writes / 2;) {
      made += (await client.ask<Round>("load", { what: "write", inFlight: 256, ms: 300 })).calls;
      held = Math.max(held, (await voters[leader].ask<Memory>("memory")).held);
      disk = Math.max(disk, bytesIn(join(folder, "nodes", `voter-${leader}`, "store")));
    }
    const when = `${half} half of ${writes.toLocaleString("en-US")} writes`;
    addRows(rows, {
      what: `most MiB held by the leader, ${when}`,
      ours: held / 2 ** 20,
      target: "flat",
    }, { what: `most MiB on its disk, ${when}`, ours: disk / 2 ** 20, target: "flat" });
  }
  return rows;
}

function bytesIn(folder: string): number {
  return readdirSync(folder)
    .reduce(
      (sum, it) => sum + (statSync(join(folder, it), { throwIfNoEntry: false })?.size ?? 0),
      0,
    );
}

/** Starts our three voters and their client. */
export async function startOurs(
  stack: AsyncDisposableStack,
  program: URL = new URL("./programs/coordination.ts", import.meta.url),
  settings: object = {},
  fullNodes: number = places.length,
): Promise<Group<Program> & { startWorker(): Promise<Program> }> {
  const voters = freePorts(fullNodes).map((port, i) => ({
    id: `voter-${i}`,
    address: `127.0.0.1:${port}`,
  }));
  const full = voters.map(({ id }) => ({ id, type: "sclerotia" as const }));
  const others = ["client", "worker"].map((id) => ({ id, type: "rhizomorph" as const }));
  const { stateDir } = stack.use(await makeCluster([...full, ...others]));
  const node = async (id: string) => {
    const argument: GroupNode = { ...settings, id, stateDir, voters };
    return stack.use(await Program.start(program, argument, [collectFlag]));
  };
  const start = (place: number) => node(voters[place].id);
  const running = await Promise.all(voters.map((_, place) => start(place)));
  const client = await node("client");
  await client.ask("settled");
  return { client, voters: running, folder: stateDir, start, startWorker: () => node("worker") };
}

/** @throws {PeerMissing} */
async function startEtcd(stack: AsyncDisposableStack, { install }: BenchOptions): Promise<Group> {
  const missing = install ? etcdMissing() : "its client is not built with --no-install";
  if (missing !== undefined) throw new PeerMissing(missing);
  const { path: folder } = stack.use(await tempFolder());
  const source = fileURLToPath(new URL("./comparison/etcd_client.go", import.meta.url));
  const env = { GO111MODULE: "off", GOPATH: "/usr/share/gocode", CGO_ENABLED: "0" };
  await run(["go", "build", "-o", join(folder, "client"), source], { env }).catch((error) => {
    throw new PeerMissing(`apt-get install golang-go golang-etcd-server-dev (${error.message})`);
  });
  const urls = freePorts(6).map((port) => `http://127.0.0.1:${port}`);
  const start = (place: number) =>
    stack.use(
      new Child("setpriv", [
        ...["--pdeathsig", "KILL", "etcd", "--logger=zap", "--log-level=error"],
        `--name=voter-${place}`,
        `--data-dir=${folder}/${place}`,
        `--listen-client-urls=${urls[place]}`,
        `--advertise-client-urls=${urls[place]}`,
        `--listen-peer-urls=${urls[3 + place]}`,
        `--initial-advertise-peer-urls=${urls[3 + place]}`,
        `--initial-cluster=${places.map((it) => `voter-${it}=${urls[3 + it]}`).join(",")}`,
      ]),
    );
  const voters = places.map(start);
  const client = stack.use(await Program.command([join(folder, "client"), ...urls.slice(0, 3)]));
  return { client, voters, folder, start };
}

if (import.meta.main) {
  await runBenches([benchCoordination], {
    takesMinutes: 3,
    defaults: { seconds: 4, rounds: 4, runs: 10 },
  });
}
