/**
 * Replicated memory beside what the network and others can do.
 *
 *     deno run -A bench/replication.ts [--seconds 3] [--rounds 3] [--transports tcp,tls] [--json]
 *
 * Memories are random bytes, so that nothing is gained by compression unless a row says so, and are
 * compared by checksum after each synchronisation. They have 1 GiB on loopback and 256 MiB over shaped
 * ways, less with fewer seconds. Shaping takes root, and peers iperf3 and QEMU; rows are left out without.
 *
 * Floor: the sender copies each page twice, into a chunk that can be resent and into a frame.
 * Failovers are timed by `MYCNET_FAILOVERS=40 deno test -A
 * tests/integration/memory/failover_test.ts`.
 */
import assert from "node:assert/strict";
import { fileURLToPath } from "node:url";
import type { PrimaryStatus } from "../core/contracts/memory.ts";
import { Namespaces, namespacesMissing } from "../tests/harness/namespaces.ts";
import { startBare } from "./baseline.ts";
import { type BenchCluster, makeCluster } from "./lib/cluster.ts";
import { iperf, isInstalled, multifd, type Place } from "./lib/copy_baselines.ts";
import { coresOf, onCore, placed } from "./lib/cores.ts";
import type { BenchOptions } from "./lib/options.ts";
import { socketsAmong, type SocketTransport } from "./lib/pair.ts";
import { Program } from "./lib/program.ts";
import { addRows } from "./lib/progress.ts";
import type { Report } from "./lib/report.ts";
import { alternate, median, ratioOfMedians } from "./lib/rounds.ts";
import { runBenches } from "./lib/run.ts";
import type { Filled, ReplicationArgument } from "./programs/replication.ts";

type Rows = Report["rows"];
type Id = ReplicationArgument["id"];

const program = fileURLToPath(new URL("programs/replication.ts", import.meta.url));
const sized = (mebibytes: number, { seconds }: BenchOptions) =>
  Math.max(8, Math.round(mebibytes * Math.min(1, seconds / 3))) << 20;

function row(what: string, ours: number[], beside: string, theirs: number[], target: string): Rows {
  const ratio = ratioOfMedians(ours, theirs);
  if (Number.isNaN(ratio)) return [];
  return [{ what, ours: median(ours), beside, theirs: median(theirs), ratio, target }];
}

/** The nodes of one measurement, with keys of their own. */
class Stage implements AsyncDisposable {
  readonly #stack = new AsyncDisposableStack();
  readonly #seeds: string[] = [];

  constructor(readonly cluster: BenchCluster, readonly common: Partial<ReplicationArgument>) {
    this.#stack.use(cluster);
  }

  static async create(common: Partial<ReplicationArgument>): Promise<Stage> {
    const cluster = await makeCluster([
      { id: "server", type: "sclerotia" },
      { id: "client", type: "sclerotia" },
      { id: "relay", type: "rhizomorph" },
    ]);
    return new Stage(cluster, {
      transport: "tls",
      bindAddress: "127.0.0.1:0",
      bytes: 0,
      ...common,
    });
  }

  /** Starts one, linked to those before it. */
  async start(id: Id, place: Place): Promise<Program> {
    const { stateDir, files } = this.cluster;
    const argument = { ...this.common, id, stateDir, files: files(id), seeds: this.#seeds };
    const command = place([Deno.execPath(), "run", "-A", program, JSON.stringify(argument)]);
    const started = this.#stack.use(await Program.command<string>(command));
    this.#seeds.push(started.ready);
    return started;
  }

  [Symbol.asyncDispose](): Promise<void> {
    return this.#stack.disposeAsync();
  }
}

function cores({ placement }: BenchOptions): { from: Place; to: Place } {
  const { caller, server } = coresOf(placement);
  return { from: (it) => onCore(caller, it), to: (it) => onCore(server, it) };
}

async function synchronise(client: Program, server: Program, meanwhile = async () => {}) {
  const id = crypto.randomUUID();
  await server.ask("accept", id);
  const [filled] = await Promise.all([client.ask<Filled>("fill", id), meanwhile()]);
  assert.equal(await server.ask("checksum"), await client.ask("checksum"), "a page was lost");
  return filled;
}

/** A whole memory over loopback. */
export async function unshaped(transport: SocketTransport, options: BenchOptions): Promise<Rows> {
  const bytes = sized(1024, options);
  const { from, to } = cores(options);
  await using stage = await Stage.create({ transport, bytes });
  const [server, client] = [await stage.start("server", to), await stage.start("client", from)];
  const ours = async () => bytes / 1000 / (await synchronise(client, server)).ms;
  const [what, rounds] = [`synchronisation over ${transport}, MB/s`, options.rounds];
  await ours();
  if (transport === "tls") {
    await using bare = await startBare("tls", stage.cluster, options.placement, { copies: true });
    const copy = async () => await bare.caller.ask<number>("copy", options.seconds * 200) / 1e6;
    const found = await alternate(rounds, { ours, copy });
    return row(what, found.ours, "a bare copy", found.copy, "0.9");
  }
  const found = await alternate(rounds, {
    ours,
    iperf: () => iperf(from, to, "127.0.0.1", 1),
    qemu: () => multifd(from, to, bytes),
  });
  return [
    ...row(what, found.ours, "iperf3", found.iperf, "1.0"),
    ...row(what, found.ours, "QEMU, 4 channels", found.qemu, "1.0"),
  ];
}

/** Over two addresses of the backup and through a relay; and again while the fastest way is cut. */
export async function shaped(options: BenchOptions): Promise<Rows> {
  if (namespacesMissing() !== undefined || !isInstalled("iperf3")) return [];
  await using spaces = await Namespaces.create(["client", "server", "relay"]);
  const inside = (id: Id): Place => (command) => spaces.inside(id, command).flat();
  const run = async (id: Id, line: string) => {
    const [program, args] = spaces.inside(id, line.split(" "));
    assert.ok((await new Deno.Command(program, { args: [...args] }).output()).success, line);
  };
  const ways = [
    { to: "server", host: spaces.address("server"), mbit: 200 },
    { to: "relay", host: spaces.address("relay"), mbit: 100 },
    { to: "server", host: `${spaces.address("server")}0`, mbit: 50 },
  ] as const;
  await run("server", `ip addr add ${ways[2].host}/24 dev eth0`);
  await run("client", "tc qdisc add dev eth0 root handle 1: htb");
  const alone: number[] = [];
  for (const { to, host, mbit } of ways) {
    const lane = `classid 1:${mbit}`;
    await run("client", `tc class add dev eth0 parent 1: ${lane} htb rate ${mbit}mbit`);
    await run(
      "client",
      `tc filter add dev eth0 parent 1: protocol ip u32 match ip dst ${host} ${lane}`,
    );
    alone.push(await iperf(inside("client"), inside(to), host, Math.ceil(options.seconds)));
  }
  const bytes = sized(256, options);
  await using stage = await Stage.create({ bytes, bindAddress: "0.0.0.0:7000" });
  const server = await stage.start("server", inside("server"));
  await stage.start("relay", inside("relay"));
  const client = await stage.start("client", inside("client"));
  const { tookMs } = await alternate(options.rounds, {
    tookMs: async () => (await synchronise(client, server)).ms,
  });
  const wholeMs = median(tookMs);
  let cutMs = 0;
  const { progress } = await synchronise(client, server, async () => {
    await new Promise((resume) => setTimeout(resume, wholeMs / 2));
    await spaces.cut("client", "server");
    cutMs = Date.now();
  });
  const [from, to] = [300, 800].map((ms) =>
    progress.find(([at]) => at >= cutMs + ms) ?? [NaN, NaN]
  );
  const [rate, rest] = [bytes / 1000 / wholeMs, (to[1] - from[1]) / 1000 / (to[0] - from[0])];
  const others = alone[1] + alone[2];
  return [
    ...row(
      "ways of 200, 100, 50 Mbit/s, MB/s",
      [rate],
      "iperf3's sum",
      [alone[0] + others],
      "0.97",
    ),
    ...row("0.3 to 0.8 s after 200 is cut, MB/s", [rest], "iperf3, the others", [others], "0.97"),
  ];
}

/** Commits of a hundred pages of 64 MiB over mutual TLS. */
export async function commits(options: BenchOptions): Promise<Rows> {
  const { from, to } = cores(options);
  await using stage = await Stage.create({});
  const [server, client] = [await stage.start("server", to), await stage.start("client", from)];
  const tracking = await client.ask("open", await server.ask("listen"));
  const ms = options.seconds * 1000 / options.rounds;
  const found = await alternate(options.rounds, {
    bare: () => client.ask<number>("bare", ms),
    commit: () => client.ask<number>("commit", { ms, length: 4096 }),
    free: () => client.ask<number>("work", [ms, false]),
    bound: () => client.ask<number>("work", [ms, true]),
  });
  const what = `commit of 100 pages found by ${tracking}, ms`;
  return [
    ...row(what, found.commit, "the bytes, bare", found.bare, "1.3 at most"),
    ...row("10 commits a second, rounds/s", found.bound, "no commits", found.free, "0.95"),
  ];
}

/** What goes over a slow way when a record of 256 random bytes is written to each page. */
export async function wire(options: BenchOptions): Promise<Rows> {
  const { from, to } = cores(options);
  await using stage = await Stage.create({ compression: "always" });
  const [server, client] = [await stage.start("server", to), await stage.start("client", from)];
  await client.ask("open", await server.ask("listen"));
  const sent = async () => (await client.ask<PrimaryStatus>("status")).channel!;
  const before = await sent();
  await client.ask("commit", { ms: options.seconds * 100, length: 256 });
  const { wireBytes, pageBytes } = await sent();
  const each = 4096 * (wireBytes - before.wireBytes) / (pageBytes - before.pageBytes);
  return row("256 bytes written to a page, bytes sent", [each], "the page", [4096], "0.2 at most");
}

/** Measures replicated memory. */
export async function benchReplication(options: BenchOptions): Promise<Report> {
  const rows = [...await shaped(options)];
  for (const it of socketsAmong(options.transports)) addRows(rows, ...await unshaped(it, options));
  addRows(rows, ...await commits(options), ...await wire(options));
  return {
    bench: "replication",
    what: `memory to a second node; on loopback medians, ${placed(options.placement)}`,
    columns: ["what", "ours", "beside", "theirs", "ratio", "target"]
      .map((key) => ({ key, title: key })),
    rows,
  };
}

if (import.meta.main) {
  await runBenches([benchReplication], { takesMinutes: 2, defaults: { rounds: 3 } });
}
