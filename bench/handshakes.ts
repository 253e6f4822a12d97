/**
 * Handshakes: how many a second, and what each costs both ends.
 *
 *     deno run -A bench/handshakes.ts [--seconds 3] [--rounds 10] [--json]
 *
 * Mutual TLS 1.3 between two processes, eight handshakes at a time: bare node:tls, and the
 * transport, which checks the chain again for the reason. A link is what nodes make of it,
 * with hello and goodbye, one after the other. Last, what a full node certifies: each is on
 * its disk before it is signed.
 */
import { cpuOf } from "./lib/cpu.ts";
import type { BenchOptions } from "./lib/options.ts";
import { makePairCluster } from "./lib/pair.ts";
import { Program } from "./lib/program.ts";
import type { Report } from "./lib/report.ts";
import { alternate, median, ratioOfMedians } from "./lib/rounds.ts";
import { runBenches } from "./lib/run.ts";
import type {
  HandshakeKind,
  HandshakesArgument,
  HandshakesLoad,
  HandshakesReady,
} from "./programs/handshakes.ts";

const subjects: Readonly<Record<HandshakeKind, string>> = {
  bare: "bare node:tls",
  connection: "a connection",
  link: "a link, up and closed",
  certificate: "a certificate issued",
};

/** Measures handshakes. */
export async function benchHandshakes({ seconds, rounds }: BenchOptions): Promise<Report> {
  await using cluster = await makePairCluster();
  await using stack = new AsyncDisposableStack();
  const program = new URL("./programs/handshakes.ts", import.meta.url);
  const start = async (id: string) =>
    stack.use(
      await Program.start<HandshakesReady>(
        program,
        {
          node: { id, type: "sclerotia", transport: "tls", stateDir: cluster.stateDir },
          files: cluster.files(id),
        } satisfies HandshakesArgument,
      ),
    );
  const server = await start("server");
  const client = await start("client");
  const measure = (kind: HandshakeKind, ms: number) => async () => {
    const inFlight = kind === "link" || kind === "certificate" ? 1 : 8;
    const load: HandshakesLoad = { ...server.ready, kind, ms, inFlight };
    const { result: perSecond, us } = await cpuOf(
      [client, server],
      () => client.ask<number>("load", load),
    );
    const count = perSecond * ms / 1000;
    return { perSecond, dialler: us[0] / count, acceptor: us[1] / count };
  };
  const sides = (ms: number) => ({
    bare: measure("bare", ms),
    connection: measure("connection", ms),
    link: measure("link", ms),
    certificate: measure("certificate", ms),
  });
  await alternate(1, sides(Math.min(200, seconds * 1000)));
  const results = await alternate(rounds, sides(seconds * 1000 / rounds));
  return {
    bench: "handshakes",
    what: `handshakes of mutual TLS; medians of ${rounds} rounds`,
    columns: [
      { key: "what", title: "what" },
      { key: "perSecond", title: "a second" },
      { key: "dialler", title: "CPU µs, dialler" },
      { key: "acceptor", title: "CPU µs, acceptor" },
      { key: "ratio", title: "ours/bare" },
    ],
    rows: Object.entries(subjects).map(([name, what]) => {
      const figures = results[name as HandshakeKind];
      const of = (key: "perSecond" | "dialler" | "acceptor") => figures.map((it) => it[key]);
      return {
        what,
        perSecond: median(of("perSecond")),
        dialler: median(of("dialler")),
        ...(name === "certificate" ? {} : { acceptor: median(of("acceptor")) }),
        ...(name === "connection"
          ? { ratio: ratioOfMedians(of("perSecond"), results.bare.map((it) => it.perSecond)) }
          : {}),
      };
    }),
  };
}

if (import.meta.main) await runBenches([benchHandshakes]);
