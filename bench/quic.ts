/**
 * QUIC beside TLS between two nodes: CPU time per call, latency with and without packet loss, bulk
 * throughput, a stream during changes of the client's address, and the round trips of a dial.
 * "One link" is QUIC without call links.
 *
 *     deno run -A bench/quic.ts [--seconds 1.5] [--rounds 3] [--json]
 *
 * Each node runs in a network namespace, with a router between them, so it needs root and nftables.
 * With one call in flight, each loss rate is measured for four times `--seconds`, all at once.
 *
 * Loss applies to each direction. A batch is the packets that the kernel sends together. The rows
 * with 64 in flight are noisy: TLS's p99 depends on whether a loss ends in a retransmission
 * timeout.
 */
import { fileURLToPath } from "node:url";
import { lossMissing, Namespaces } from "../tests/harness/namespaces.ts";
import { cpuOf } from "./lib/cpu.ts";
import { delay } from "./lib/delay.ts";
import type { Round } from "./lib/load.ts";
import type { BenchOptions } from "./lib/options.ts";
import { makePairCluster } from "./lib/pair.ts";
import { Program } from "./lib/program.ts";
import { dialRoundTrips } from "./lib/quic_round_trips.ts";
import { addRows } from "./lib/progress.ts";
import type { Report } from "./lib/report.ts";
import { alternate, median, quantile, ratioOfMedians } from "./lib/rounds.ts";
import { runBenches } from "./lib/run.ts";
import type { QuicNode, StreamResult } from "./programs/quic.ts";

type Row = Report["rows"][number];
type Pair = readonly [caller: Program, server: Program];
type Pairs = Readonly<Record<"quic" | "single" | "tls", Pair>>;

const program = fileURLToPath(new URL("./programs/quic.ts", import.meta.url));

/** Measures QUIC beside TLS. */
export async function benchQuic(options: BenchOptions): Promise<Report> {
  const missing = lossMissing();
  if (missing !== undefined) throw new Error(`Cannot run the QUIC benchmark: ${missing}`);
  await using stack = new AsyncDisposableStack();
  const network = stack.use(await Namespaces.create(["server", "client"]));
  const startPair = async (
    transport: QuicNode["transport"],
    peers: QuicNode["peers"] = {},
  ): Promise<Pair> => {
    const { stateDir } = stack.use(await makePairCluster());
    const start = async (name: string, seed?: string) => {
      const node: QuicNode = { transport, stateDir, host: network.address(name), seed, peers };
      const run = [Deno.execPath(), "run", "--allow-all", program, JSON.stringify(node)];
      return stack.use(await Program.command<string>(network.inside(name, run).flat()));
    };
    const server = await start("server");
    return [await start("client", server.ready), server];
  };
  const pairs = {
    quic: await startPair("quic"),
    single: await startPair("quic", { linksPerPeer: 2 }),
    tls: await startPair("tls"),
  };
  const rows = [
    ...await withoutLoss(pairs, options),
    ...await withLoss(pairs, network, options.seconds * 4000),
    ...await concurrentWithLoss(pairs, network, options),
    ...await withAddressChanges(pairs.quic, network, options.seconds * 1000),
    ...await dialRoundTrips(),
  ];
  return {
    bench: "quic",
    what: "two nodes in network namespaces with a router between them; medians of " +
      `${options.rounds} rounds; loss applies to each direction`,
    columns: [
      { key: "what", title: "what" },
      { key: "quic", title: "QUIC" },
      { key: "single", title: "one link" },
      { key: "tls", title: "TLS" },
      { key: "ratio", title: "QUIC/TLS" },
    ],
    rows,
  };
}

function compare(what: string, quic: readonly number[], tls: readonly number[]): Row {
  return { what, quic: median(quic), tls: median(tls), ratio: ratioOfMedians(quic, tls) };
}

/** Runs the pairs in turns, and returns a row for each figure. */
async function measure<T>(
  pairs: Pairs,
  rounds: number,
  run: (pair: Pair) => Promise<T>,
  figures: Readonly<Record<string, (result: T) => number>>,
): Promise<Row[]> {
  const sides = {
    quic: () => run(pairs.quic),
    single: () => run(pairs.single),
    tls: () => run(pairs.tls),
  };
  await alternate(Math.ceil(rounds / 3), sides); // Warm-up.
  const { quic, single, tls } = await alternate(rounds, sides);
  return Object.entries(figures).map(([what, of]) => ({
    ...compare(what, quic.map(of), tls.map(of)),
    single: median(single.map(of)),
  }));
}

async function withoutLoss(pairs: Pairs, { seconds, rounds }: BenchOptions): Promise<Row[]> {
  const ms = seconds * 1000 / rounds;
  const rows: Row[] = [];
  const cases = [["request", 256], ["typed", 256], ["typed", 64], ["request", 1]] as const;
  for (const [what, inFlight] of cases) {
    const name = `${what === "typed" ? "typed call" : what}, ${inFlight} in flight`;
    const run = (pair: Pair) =>
      cpuOf(pair, () => pair[0].ask<Round>("load", { what, inFlight, ms }));
    addRows(
      rows,
      ...await measure(pairs, rounds, run, {
        [`${name}: CPU µs/call`]: ({ result, us }) => (us[0]! + us[1]!) / result.calls,
        [`${name}: calls/s`]: ({ result }) => result.perSecond,
        ...(inFlight === 1 && {
          [`${name}: p50 µs`]: ({ result }: { result: Round }) => result.p50Us,
          [`${name}: p99 µs`]: ({ result }: { result: Round }) => result.p99Us,
        }),
      }),
    );
  }
  const bulk = ([caller]: Pair) => caller.ask<number>("bulk", ms);
  return [...rows, ...await measure(pairs, rounds, bulk, { "bulk: MB/s": (it) => it / 1e6 })];
}

/**
 * With segmentation offload, a batch of packets crosses a virtual network as one, and the router
 * drops all of it or none. Without, it drops single packets.
 */
async function concurrentWithLoss(
  pairs: Pairs,
  network: Namespaces,
  { seconds, rounds }: BenchOptions,
): Promise<Row[]> {
  const rows: Row[] = [];
  await network.lose(1);
  for (const [unit, segments] of [["packets", 1], ["batches", 65_535]]) {
    for (const node of ["server", "client"]) {
      // An open TCP socket keeps its offload settings until it looks its route up again.
      await runIn(
        network,
        node,
        `ip link set eth0 gso_max_segs ${segments} && ip route flush cache`,
      );
    }
    for (const what of ["request", "typed"]) {
      const load = { what, inFlight: 64, ms: seconds * 2000 / rounds };
      const name = `1% of ${unit} lost, ${what}, 64 in flight`;
      addRows(
        rows,
        ...await measure(pairs, rounds, ([caller]) => caller.ask<Round>("load", load), {
          [`${name}: p99 ms`]: (it) => it.p99Us / 1000,
          [`${name}: calls/s`]: (it) => it.perSecond,
        }),
      );
    }
  }
  await network.keepAll();
  return rows;
}

async function runIn(network: Namespaces, node: string, script: string): Promise<void> {
  const [command, args] = network.inside(node, ["sh", "-c", script]);
  const { success } = await new Deno.Command(command, { args: [...args] }).output();
  if (!success) throw new Error(`Failed to configure the ${node}'s network: ${script}`);
}

async function withLoss(pairs: Pairs, network: Namespaces, ms: number): Promise<Row[]> {
  const rows: Row[] = [];
  for (const percent of [1, 5]) {
    await network.lose(percent);
    const [quic, tls] = await Promise.all(
      [pairs.quic, pairs.tls].map(([caller]) => caller.ask<number[]>("timeCalls", ms)),
    );
    const name = `${percent}% loss, 1 in flight`;
    addRows(
      rows,
      compare(`${name}: p99 ms`, [quantile(quic!, 0.99)], [quantile(tls!, 0.99)]),
      compare(`${name}: calls`, [quic!.length], [tls!.length]),
    );
  }
  await network.keepAll();
  return rows;
}

/** Replaces the client's IP address three times while it reads 1,000 items a second at most. */
async function withAddressChanges([caller]: Pair, network: Namespaces, ms: number): Promise<Row[]> {
  const hostAt = (n: number) => network.address("client").replace(/\d+$/, String(n));
  const reading = caller.ask<StreamResult>("stream", ms);
  for (const n of [2, 3, 4]) {
    await delay(ms / 4);
    const script = `ip addr del ${hostAt(n)}/24 dev eth0 && ` +
      `ip addr add ${hostAt(n + 1)}/24 dev eth0 && ip route add default via ${hostAt(1)}`;
    await runIn(network, "client", script);
  }
  const { items, lost, errors, longestPauseMs } = await reading;
  return Object.entries({ items, "lost items": lost, errors, "longest pause ms": longestPauseMs })
    .map(([what, quic]) => ({ what: `stream, 3 address changes: ${what}`, quic }));
}

if (import.meta.main) {
  await runBenches([benchQuic], { takesMinutes: 3, defaults: { seconds: 1.5, rounds: 3 } });
}
