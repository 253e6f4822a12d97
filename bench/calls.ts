/**
 * Calls per second and their latency, over memory, tcp and tls, beside a bare
 * echo on the same kind of socket; and calls with an idempotency key, beside a session's update.
 *
 *     deno run -A bench/calls.ts [--seconds 3] [--rounds 5] [--inflight 1,256]
 *                                [--transports memory,tcp,tls]
 *                                [--placement apart] [--json]
 *
 * Two processes on loopback a side (over memory: one), the sides taking turns.
 * `request` is `node.request` with 64 bytes; `typed call` is a service's method
 * with zod schemas and MessagePack both ways; `bare + MessagePack` is the bare
 * echo with the same values encoded and decoded on both sides, and nothing else.
 * Processor time is set beside that for typed calls, and beside the echo for requests;
 * so is that of their floors (baseline/signed_baseline.ts).
 * Where the two processes run makes a factor of two (lib/cores.ts), so they are
 * placed; the processor time of a call, both processes together, hardly depends on
 * that, nor on what else the machine does.
 *
 * A schema is compiled only if it uses the runtime's own copy of zod and has no refinement,
 * transform or recursion, and zod is not set to `jitless`.
 */
import { startBare } from "./baseline.ts";
import { startOurs } from "./coordination.ts";
import type { BenchCluster } from "./lib/cluster.ts";
import { placed } from "./lib/cores.ts";
import { cpuOf } from "./lib/cpu.ts";
import type { LoadOptions, Round } from "./lib/load.ts";
import type { BenchOptions, BenchTransport } from "./lib/options.ts";
import { rowsOver, socketOf, startPair } from "./lib/pair.ts";
import type { Program } from "./lib/program.ts";
import { addRows } from "./lib/progress.ts";
import type { Report } from "./lib/report.ts";
import { alternate, median, ratioOfMedians } from "./lib/rounds.ts";
import { runBenches } from "./lib/run.ts";

/** What is compared with the bare echo, by the names of the columns. */
const subjects = { message: "request", typed: "typed call", coded: "bare + MessagePack" } as const;

/** Measures calls. */
export async function benchCalls(options: BenchOptions): Promise<Report> {
  const rows = await rowsOver(
    options.transports,
    (transport, cluster) => measure(transport, cluster, options),
  );
  return {
    bench: "calls",
    what: `calls between two processes beside a bare echo of 80-byte frames; ` +
      `${
        placed(options.placement)
      }; medians of ${options.rounds} rounds, ${options.seconds} s in ` +
      `all for each side`,
    columns: [
      { key: "transport", title: "over" },
      { key: "inFlight", title: "in flight" },
      { key: "what", title: "what" },
      { key: "ratio", title: "ours/bare" },
      { key: "perSecond", title: "calls/s" },
      { key: "barePerSecond", title: "bare calls/s" },
      { key: "cpu", title: "CPU ns/call" },
      { key: "bareCpu", title: "bare CPU ns" },
      { key: "cpuRatio", title: "CPU ours/bare" },
      { key: "floor", title: "CPU floor/bare" },
      { key: "p50", title: "p50 µs" },
      { key: "bareP50", title: "bare p50" },
      { key: "p99", title: "p99 µs" },
      { key: "bareP99", title: "bare p99" },
    ],
    rows,
  };
}

async function measure(
  transport: BenchTransport,
  cluster: BenchCluster,
  { seconds, rounds, inFlight: levels, placement }: BenchOptions,
): Promise<Report["rows"]> {
  await using bare = await startBare(socketOf[transport], cluster, placement);
  await using floor = await startBare(socketOf[transport], cluster, placement, { floor: true });
  await using ours = await startPair({ transport, cluster, placement });
  const side =
    (pair: typeof ours | typeof bare, what: string, inFlight: number, ms: number) => () =>
      loaded(pair, { what, inFlight, ms });
  const sides = (inFlight: number, ms: number) => ({
    bare: side(bare, "message", inFlight, ms),
    message: side(ours, "message", inFlight, ms),
    typed: side(ours, "typed", inFlight, ms),
    coded: side(bare, "coded", inFlight, ms),
    messageFloor: side(floor, "message", inFlight, ms),
    typedFloor: side(floor, "coded", inFlight, ms),
  });
  await alternate(2, sides(256, seconds * 200)); // Warms up: compilers have their fill before it counts.
  const rows: Report["rows"][number][] = [];
  for (const inFlight of levels) {
    const results = await alternate(rounds, sides(inFlight, seconds * 1000 / rounds));
    const of = (name: keyof typeof results, key: keyof CpuRound) =>
      results[name].map((it) => it[key]);
    for (const [name, what] of Object.entries(subjects)) {
      const key = name as keyof typeof subjects;
      const bareCpu = of(key === "typed" ? "coded" : "bare", "cpuNs");
      addRows(rows, {
        transport,
        inFlight,
        what,
        ratio: ratioOfMedians(of(key, "perSecond"), of("bare", "perSecond")),
        perSecond: Math.round(median(of(key, "perSecond"))),
        barePerSecond: Math.round(median(of("bare", "perSecond"))),
        cpu: median(of(key, "cpuNs")),
        bareCpu: median(bareCpu),
        cpuRatio: ratioOfMedians(of(key, "cpuNs"), bareCpu),
        ...(key !== "coded" && { floor: ratioOfMedians(of(`${key}Floor`, "cpuNs"), bareCpu) }),
        p50: median(of(key, "p50Us")),
        bareP50: median(of("bare", "p50Us")),
        p99: median(of(key, "p99Us")),
        bareP99: median(of("bare", "p99Us")),
      });
    }
  }
  return rows;
}

/** A round, and the processor time of both sides for each of its calls. */
interface CpuRound extends Round {
  readonly cpuNs: number;
}

async function loaded(
  { server, caller }: { readonly server: Program; readonly caller: Program },
  options: LoadOptions,
): Promise<CpuRound> {
  const programs = server === caller ? [caller] : [server, caller];
  const { result, us } = await cpuOf(programs, () => caller.ask<Round>("load", options));
  const total = us.reduce((a, b) => a + b, 0);
  return { ...result, cpuNs: 1000 * total / result.calls };
}

/** Measures what an idempotency key costs a call, beside a session's update and a plain call. */
export async function benchKeyedCalls(options: BenchOptions): Promise<Report> {
  const { seconds, rounds, inFlight: levels } = options;
  await using stack = new AsyncDisposableStack();
  const { client } = await startOurs(stack, new URL("./programs/sessions.ts", import.meta.url));
  const rows: Report["rows"][number][] = [];
  for (const inFlight of levels) {
    const ms = seconds * 1000 / rounds;
    const side = (what: string) => async () =>
      (await client.ask<Round>("load", { what, inFlight, ms })).perSecond;
    const sides = { keyed: side("keyed"), update: side("durable"), plain: side("call") };
    await alternate(2, sides); // Creates the shards of the keys, and warms up.
    const { keyed, update, plain } = await alternate(rounds, sides);
    addRows(rows, {
      inFlight,
      keyed: Math.round(median(keyed)),
      update: Math.round(median(update)),
      plain: Math.round(median(plain)),
      ratio: ratioOfMedians(keyed, update),
    });
  }
  return {
    bench: "keyed calls",
    what: "calls with a new idempotency key each, to three full nodes that also store the keys; " +
      `medians of ${rounds} rounds, ${seconds} s in all for each side`,
    columns: [
      { key: "inFlight", title: "in flight" },
      { key: "keyed", title: "keyed calls/s" },
      { key: "update", title: "session updates/s" },
      { key: "plain", title: "plain calls/s" },
      { key: "ratio", title: "keyed/update" },
    ],
    rows,
  };
}

if (import.meta.main) {
  await runBenches([benchCalls, benchKeyedCalls], { takesMinutes: 4, defaults: { rounds: 5 } });
}
