/**
 * The demo's children: a server, and a client that calls continuously. Each is an ordinary node
 * that reports to its parent on standard output, and exits when its standard input ends.
 */
import { z } from "zod";
import { defineService, type Host, textOf, untilAborted } from "../../core/mod.ts";
import type { Node } from "../../core/node/node.ts";
import type { LinkReport, Report } from "./children.ts";

/** Sends a report to the parent. Must not throw. */
export type SendReport = (report: Report) => void;

/** The number of calls that the client keeps in flight. */
const inFlight = 32;
/** How often the client reports, in ms: a slice of its latency window. */
const reportMs = 250;

/** Tells the parent what happens to links and peers until the node ends. */
function reportEvents(
  node: Node,
  tell: SendReport,
  heard: (type: string, about: string) => void,
): Promise<void> {
  const events = node.events({ capacity: 4096 });
  return (async () => {
    for await (const event of events) {
      if (!("node" in event)) continue;
      const about = typeof event.node === "string" ? event.node : event.node.id;
      heard(event.type, about);
      tell({ kind: "event", at: event.at, type: event.type, about });
    }
  })();
}

/** Serves until `signal` aborts. */
export async function serveQuotes(
  node: Node,
  tell: SendReport,
  signal: AbortSignal,
): Promise<void> {
  await using _serving = node.serve(quotes, {
    quote: ({ symbol, quantity }) => ({
      node: node.id,
      total: Math.round(priceOf(symbol) * quantity * 100) / 100,
    }),
  });
  const events = reportEvents(node, tell, () => {});
  tell({ kind: "ready", node: node.id, admin: node.adminAddress });
  await untilAborted(signal);
  await node.stop("the demo is over");
  await events;
}

/** Calls until `signal` aborts, then waits for the calls in flight and reports once more. */
export async function callQuotes(
  node: Node,
  host: Host,
  tell: SendReport,
  signal: AbortSignal,
): Promise<void> {
  const client = node.client(quotes);
  const window = new LatencyWindow();
  const byNode: Record<string, number> = {};
  /** Nodes that were lost, and whether another has answered since. */
  const lost = new Map<string, { rerouted: boolean }>();
  let made = 0, answered = 0, retried = 0, failed = 0;
  let firstFailure: string | undefined;

  const events = reportEvents(node, tell, (type, about) => {
    if (type === "call_retried") retried++;
    if (type === "node_failed") lost.set(about, { rerouted: false });
  });

  const note = (from: string) => {
    byNode[from] = (byNode[from] ?? 0) + 1;
    if (lost.size === 0) return;
    for (const [about, state] of lost) {
      if (about === from) {
        lost.delete(about);
        tell({ kind: "answer", at: host.wallTime(), from, why: "back", about });
      } else if (!state.rerouted) {
        state.rerouted = true;
        tell({ kind: "answer", at: host.wallTime(), from, why: "rerouted", about });
      }
    }
  };

  const report = () => {
    const links: LinkReport[] = node.members().flatMap((peer) =>
      peer.links.map((link) => ({
        node: peer.id,
        type: peer.type,
        transport: link.transport,
        health: link.health,
        profile: link.profile.wanted.name,
        encryption: link.profile.inForce.encryption,
        roundTripMs: link.roundTripMs,
      }))
    );
    tell({
      kind: "load",
      at: host.wallTime(),
      made,
      answered,
      retried,
      failed,
      perSecond: window.count,
      p50Ms: window.quantile(0.5),
      p99Ms: window.quantile(0.99),
      byNode,
      links,
      firstFailure,
    });
  };

  const symbols = ["OAK", "ELM", "FIR", "ASH", "YEW", "BIRCH"];
  const caller = async (seed: number) => {
    for (let turn = seed; !signal.aborted; turn++) {
      const symbol = symbols[turn % symbols.length];
      const quantity = 1 + turn % 100;
      const start = host.now();
      made++;
      const timeout = answered === 0 ? "30s" : "5s"; // The first calls also wait for links.
      try {
        const { node: from, total } = await client.quote({ symbol, quantity }, { timeout });
        const right = Math.round(priceOf(symbol) * quantity * 100) / 100;
        if (total !== right) throw new Error(`${from} answered ${total} instead of ${right}`);
        answered++;
        window.add(host.now() - start);
        note(from);
      } catch (error) {
        failed++;
        firstFailure ??= textOf(error);
        await host.sleep(50); // Back off while the cluster is failing.
      }
    }
  };

  tell({ kind: "ready", node: node.id, admin: node.adminAddress });
  using _timer = host.every(reportMs, () => {
    report();
    window.turn();
  });
  await Promise.all(Array.from({ length: inFlight }, (_, i) => caller(i * 7)));
  report();
  await node.stop("the demo is over");
  await events;
}

// A sliding latency histogram of constant size. Buckets grow by 10% (HDR-style, 1 µs to about 100
// s). The window is the last four slices of 250 ms.

const bucketCount = 196;
const growth = Math.log(1.1);
const slices = 4;

const bucketOf = (ms: number): number => {
  const micros = Math.max(1, ms * 1000);
  return Math.min(bucketCount - 1, Math.floor(Math.log(micros) / growth));
};

/** The upper edge of a bucket in ms. */
const edgeOf = (bucket: number): number => Math.exp((bucket + 1) * growth) / 1000;

/** Latencies of the last second. */
export class LatencyWindow {
  readonly #slices = Array.from({ length: slices }, () => new Uint32Array(bucketCount));
  #current = 0;

  /** Counts one answer. */
  add(ms: number): void {
    this.#slices[this.#current][bucketOf(ms)]++;
  }

  /** Starts the next slice and drops the oldest. */
  turn(): void {
    this.#current = (this.#current + 1) % slices;
    this.#slices[this.#current].fill(0);
  }

  /** How many answers the window holds. */
  get count(): number {
    return this.#slices.reduce((sum, slice) => sum + slice.reduce((a, b) => a + b, 0), 0);
  }

  /** Returns a latency quantile in ms, at most 10% too high, or 0 if the window is empty. */
  quantile(share: number): number {
    const wanted = Math.ceil(this.count * share);
    if (wanted === 0) return 0;
    let seen = 0;
    for (let bucket = 0; bucket < bucketCount; bucket++) {
      for (const slice of this.#slices) seen += slice[bucket];
      if (seen >= wanted) return edgeOf(bucket);
    }
    return edgeOf(bucketCount - 1);
  }
}

/** Answers with the name of the node that did the work, so that the client sees who served it. */
export const quotes = defineService("quotes", {
  version: 1,
  methods: {
    quote: {
      input: z.object({ symbol: z.string().max(16), quantity: z.int().min(1).max(1_000_000) }),
      output: z.object({ node: z.string(), total: z.number() }),
      idempotent: true,
    },
  },
});

/** What one share costs, derived from its symbol: the same on every node. */
export function priceOf(symbol: string): number {
  let hash = 7;
  for (let i = 0; i < symbol.length; i++) hash = (hash * 31 + symbol.charCodeAt(i)) % 9973;
  return 1 + hash / 100;
}
