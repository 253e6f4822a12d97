/** A node as a process that has one transport, `quic` or `tls`, and serves or makes calls. */
import { z } from "zod";
import { createNode, defineService } from "../../mod.ts";
import { cpuUs } from "../lib/cpu.ts";
import { delay } from "../lib/delay.ts";
import { load, type LoadOptions } from "../lib/load.ts";
import { echoMessage, orders, serveEchoes } from "../lib/nodes.ts";
import { programArgument, serveCommands } from "../lib/program.ts";
import { sampleBytes, sampleOrder } from "../lib/sample.ts";

/** The program's argument. The node without a seed is the server. */
export interface QuicNode {
  readonly transport: "quic" | "tls";
  readonly stateDir: string;
  readonly host: string;
  readonly seed?: string;
  /** The options of the peers plugin. */
  readonly peers: { readonly linksPerPeer?: number };
}

/** What the reader of a stream saw. */
export interface StreamResult {
  readonly items: number;
  /** Items that were not the successor of the one before. */
  readonly lost: number;
  readonly errors: number;
  readonly longestPauseMs: number;
}

const counter = defineService("counter", {
  version: 1,
  methods: { count: { input: z.void(), stream: z.int() } },
});

const { transport, stateDir, host, seed, peers } = programArgument<QuicNode>();
await using node = await createNode({
  config: false,
  node: {
    ...{ id: seed === undefined ? "server" : "client", type: "sclerotia", cluster: "bench" },
    ...{ bindAddress: `${host}:0`, stateDir },
  },
  plugins: {
    "tls": false,
    [transport]: {},
    "admin": false,
    "http-gateway": false,
    "swim": false,
    peers,
  },
});

if (seed === undefined) {
  serveEchoes(node);
  node.serve(counter, {
    async *count(_, { signal }) {
      for (let at = 0; !signal.aborted; at++) {
        yield at;
        await delay(1);
      }
    },
  });
  node.bulk.handle("sink", (transfer) => transfer.accept().pipeTo(new WritableStream()));
} else {
  await node.cluster.join([seed]);
  await node.client(orders).echo(sampleOrder);
}

const client = node.client(orders);
const starts = {
  request: (done: () => void) => void node.request("server", echoMessage, sampleBytes).then(done),
  typed: (done: () => void) => void client.echo(sampleOrder).then(done),
};

/** Makes one call at a time, and returns their durations in ms. */
async function timeCalls(ms: number): Promise<number[]> {
  const took: number[] = [];
  for (const end = performance.now() + ms; performance.now() < end;) {
    const start = performance.now();
    await node.request("server", echoMessage, sampleBytes, { timeout: "60s" });
    took.push(performance.now() - start);
  }
  return took;
}

/** Sends incompressible data, and returns bytes per second. */
async function sendBulk(ms: number): Promise<number> {
  const chunk = crypto.getRandomValues(new Uint8Array(64 * 1024));
  const start = performance.now();
  const { bytes } = await node.bulk.send("server", "sink", () =>
    new ReadableStream({
      pull: (it) => performance.now() - start < ms ? it.enqueue(chunk) : it.close(),
    }));
  return bytes / (performance.now() - start) * 1000;
}

async function readStream(ms: number): Promise<StreamResult> {
  const result = { items: 0, lost: 0, errors: 0, longestPauseMs: 0 };
  const start = performance.now();
  let last = { item: -1, at: start };
  try {
    for await (const item of node.client(counter).count()) {
      const at = performance.now();
      result.items++;
      if (item !== last.item + 1) result.lost++;
      result.longestPauseMs = Math.max(result.longestPauseMs, at - last.at);
      last = { item, at };
      if (at - start > ms) break;
    }
  } catch {
    result.errors++;
  }
  return result;
}

await serveCommands(node.addresses[0], {
  load: (options) => load(starts, options as LoadOptions),
  timeCalls: (ms) => timeCalls(ms as number),
  bulk: (ms) => sendBulk(ms as number),
  stream: (ms) => readStream(ms as number),
  cpu: cpuUs,
});
