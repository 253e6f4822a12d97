/**
 * One room with 5,000 WebSockets: deliveries a second through the public gateway, beside a bare
 * `Deno.serve` that sends one string to each socket, and Socket.IO with its Redis adapter.
 *
 *     deno run -A bench/broadcast.ts [--seconds 3] [--rounds 10] [--no-install] [--json]
 *
 * An event has 200 characters. Ours is committed by a session on a second node, and Socket.IO's is
 * emitted by a second server and passes Redis; both run in the measured process. The next events are
 * published once all sockets have the last ones. One process receives for each server, and reads
 * only the frames' headers. It may bound the rate, so the server's CPU time is shown too, without
 * Redis's. The limit on open files must exceed 5,000.
 */
import { tempFolder } from "../tests/harness/processes.ts";
import { freePort } from "../tests/harness/ports.ts";
import { need, peerCommand, PeerMissing } from "./lib/comparison.ts";
import { cpuOf } from "./lib/cpu.ts";
import type { BenchOptions } from "./lib/options.ts";
import { Program } from "./lib/program.ts";
import { addRows } from "./lib/progress.ts";
import type { Report } from "./lib/report.ts";
import { alternate, median, ratioOfMedians } from "./lib/rounds.ts";
import { runBenches } from "./lib/run.ts";
import type { Protocol } from "./programs/broadcast_receiver.ts";

const text = "x".repeat(200);
/** How many events are published at a time; one row each. */
const bursts = [1, 8];
const titles = { bare: "bare Deno", mycnet: "mycnet", socketIo: "Socket.IO and Redis" } as const;

interface Side {
  readonly server: Program;
  readonly receiver: Program;
}

interface Round {
  readonly perSecond: number;
  readonly us: number;
}

async function startSide(
  stack: AsyncDisposableStack,
  protocol: Protocol,
  sockets: number,
  install: boolean,
): Promise<Side> {
  const port = freePort();
  const program = (name: string, argument: object) =>
    Program.start(new URL(`./programs/broadcast_${name}.ts`, import.meta.url), argument);
  const server = stack.use(
    protocol === "socketIo"
      ? await startSocketIo(stack, port, install)
      : await program("server", { protocol, port, sockets }),
  );
  return { server, receiver: stack.use(await program("receiver", { protocol, port, sockets })) };
}

async function startSocketIo(
  stack: AsyncDisposableStack,
  port: number,
  install: boolean,
): Promise<Program> {
  await need(["redis-server", "--version"], "apt-get install redis-server");
  const command = await peerCommand(stack, "socket_io.mjs", install);
  const { path: folder } = stack.use(await tempFolder());
  const argument = JSON.stringify({ port, redisPort: freePort(), folder });
  return await Program.command([...command, argument], { env: { NODE_ENV: "production" } });
}

async function round({ server, receiver }: Side, burst: number, ms: number): Promise<Round> {
  const { result: { deliveries, tookMs }, us } = await cpuOf([server], async () => {
    const sinceMs = performance.now();
    let deliveries = 0;
    do {
      const [received] = await Promise.all([
        receiver.ask<number>("receive", burst),
        server.ask("publish", { text, count: burst }),
      ]);
      deliveries += received;
    } while (performance.now() - sinceMs < ms);
    return { deliveries, tookMs: performance.now() - sinceMs };
  });
  return { perSecond: deliveries * 1000 / tookMs, us: us[0] / deliveries };
}

/** Measures a broadcast to the sockets of one room. */
export async function benchBroadcast(
  { seconds, rounds, install }: BenchOptions,
  sockets = 5000,
): Promise<Report> {
  await using stack = new AsyncDisposableStack();
  const sides = new Map<Protocol, Side>();
  const rows: Report["rows"][number][] = [];
  for (const protocol of ["bare", "mycnet", "socketIo"] as const) {
    try {
      sides.set(protocol, await startSide(stack, protocol, sockets, install));
    } catch (error) {
      if (!(error instanceof PeerMissing)) throw error;
      console.error(`broadcast: ${titles[protocol]} SKIPPED: ${error.message}`);
    }
  }
  for (const burst of bursts) {
    const turns = Object.fromEntries(
      [...sides].map(([name, side]) => [name, () => round(side, burst, seconds * 1000 / rounds)]),
    );
    await alternate(2, turns); // To warm up.
    const results = await alternate(rounds, turns);
    const of = (name: string, key: keyof Round) => results[name].map((it) => it[key]);
    for (const name of sides.keys()) {
      addRows(rows, {
        server: titles[name],
        burst,
        perSecond: Math.round(median(of(name, "perSecond"))),
        ratio: ratioOfMedians(of(name, "perSecond"), of("bare", "perSecond")),
        target: name === "mycnet" ? 0.5 : undefined,
        us: median(of(name, "us")),
      });
    }
  }
  return {
    bench: "broadcast",
    what: `events of one room to ${sockets} WebSockets; medians of ${rounds} rounds`,
    columns: [
      { key: "server", title: "server" },
      { key: "burst", title: "events at a time" },
      { key: "perSecond", title: "deliveries/s" },
      { key: "ratio", title: "to bare" },
      { key: "target", title: "target" },
      { key: "us", title: "CPU µs each" },
    ],
    rows,
  };
}

if (import.meta.main) await runBenches([benchBroadcast], { takesMinutes: 1 });
