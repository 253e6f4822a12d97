/**
 * A file through the public gateway in each direction, beside a bare Hono proxy.
 *
 *     deno run -A bench/gateway_files.ts [--mebibytes 1024] [--rounds 3] [--transports tcp,tls] [--json]
 *
 * Each side has a front process and a back process. The back one counts an upload's bytes, or
 * repeats a random block for a download. Hono's two speak plain HTTP, and the nodes' link has the
 * row's transport. Extra memory is the larger growth of a process's peak over its size at rest,
 * which is taken after a small first file. This file is the measured program too.
 */
import { Hono } from "hono";
import { proxy } from "hono/proxy";
import { Buffer } from "node:buffer";
import { randomBytes } from "node:crypto";
import { z } from "zod";
import { defineService } from "../mod.ts";
import { publicGateway } from "../plugin.ts";
import { unstableFlags } from "../tests/harness/processes.ts";
import { makeCluster } from "./lib/cluster.ts";
import { cpuOf, cpuUs } from "./lib/cpu.ts";
import { peakMemory } from "./lib/memory.ts";
import { type BenchNode, startNode } from "./lib/nodes.ts";
import type { BenchOptions, BenchTransport } from "./lib/options.ts";
import { Program, programArgument, serveCommands } from "./lib/program.ts";
import { addRows } from "./lib/progress.ts";
import type { Report, Row } from "./lib/report.ts";
import { alternate, median, ratioOfMedians } from "./lib/rounds.ts";
import { runBenches } from "./lib/run.ts";

const directions = ["upload", "chunked upload", "download"] as const;
type Direction = typeof directions[number];

/** What a process is started with: a node, or else Hono. A front one has the back one's address. */
interface Role {
  readonly node?: BenchNode;
  readonly back?: string;
}

const mebibyte = 1024 * 1024;
const block = new Uint8Array(randomBytes(64 * 1024));
const chunkedBlock = Buffer.concat([
  Buffer.from(`${block.length.toString(16)}\r\n`),
  block,
  Buffer.from("\r\n"),
]);
const bytes = z.instanceof(Uint8Array);
const files = defineService("files", {
  version: 1,
  methods: {
    upload: { input: z.int(), upload: bytes, output: z.int() },
    download: { input: z.int(), stream: bytes, idempotent: true },
  },
});
const commands = { resident: () => Deno.memoryUsage().rss, peak: peakMemory, cpu: cpuUs };

function* blocksOf(length: number): Generator<Uint8Array<ArrayBuffer>> {
  for (let sent = 0; sent < length; sent += block.length) yield block;
}

async function lengthOf(chunks: AsyncIterable<Uint8Array>): Promise<number> {
  let length = 0;
  for await (const chunk of chunks) length += chunk.length;
  return length;
}

async function writeAll(connection: Deno.Conn, bytes: Uint8Array): Promise<void> {
  for (let at = 0; at < bytes.length;) at += await connection.write(bytes.subarray(at));
}

/** Moves one file over a bare socket, so that the client costs little. Returns MiB a second. */
async function transfer(address: string, direction: Direction, length: number): Promise<number> {
  const { hostname, port } = new URL(address);
  using connection = await Deno.connect({ hostname, port: Number(port) });
  const isUpload = direction !== "download";
  const isChunked = direction === "chunked upload";
  const framing = isChunked
    ? "transfer-encoding: chunked"
    : `content-length: ${isUpload ? length : 0}`;
  const head =
    `${
      isUpload ? "PUT /services/files/upload" : "GET /services/files/download"
    }?input=${length} HTTP/1.1\r\n` +
    `host: localhost\r\nconnection: close\r\n${framing}\r\n\r\n`;
  const sinceMs = performance.now();
  await writeAll(connection, new TextEncoder().encode(head));
  for (const chunk of blocksOf(isUpload ? length : 0)) {
    await writeAll(connection, isChunked ? chunkedBlock : chunk);
  }
  if (isChunked) await writeAll(connection, Buffer.from("0\r\n\r\n"));
  const buffer = new Uint8Array(mebibyte);
  let start = "";
  let received = 0;
  while (true) {
    const count = await connection.read(buffer);
    if (count === null) break;
    if (start.length < 2000) {
      start += new TextDecoder().decode(buffer.subarray(0, Math.min(count, 2000)));
    }
    received += count;
  }
  const isWhole = isUpload ? start.includes(`${length}`) : received > length;
  if (!start.startsWith("HTTP/1.1 200") || !isWhole) {
    throw new Error(`${direction}: ${start.slice(0, 500)}`);
  }
  return length / mebibyte / ((performance.now() - sinceMs) / 1000);
}

function startProgram(role: Role): Promise<Program<string>> {
  return Program.start<string>(new URL(import.meta.url), role, unstableFlags);
}

/** Two processes, after a first small file. */
interface Side {
  /** Returns MiB a second, and the processor time of both processes for each GiB, in s. */
  move(length: number): Promise<{ rate: number; cpu: number }>;
  extraMebibytes(): Promise<number>;
}

async function sideOf(programs: readonly Program<string>[], direction: Direction): Promise<Side> {
  const move = async (length: number) => {
    const { result, us } = await cpuOf(
      programs,
      () => transfer(programs[0].ready, direction, length),
    );
    return { rate: result, cpu: (us[0] + us[1]) / 1e6 * 1024 * mebibyte / length };
  };
  const ask = (command: string) => Promise.all(programs.map((it) => it.ask<number>(command)));
  await move(mebibyte);
  const atRest = await ask("resident");
  return {
    move,
    extraMebibytes: async () =>
      Math.round(Math.max(...(await ask("peak")).map((it, at) => it - atRest[at])) / mebibyte),
  };
}

async function measure(
  transport: BenchTransport,
  direction: Direction,
  { mebibytes, rounds }: BenchOptions,
): Promise<Row> {
  const members = [{ id: "back", type: "sclerotia" }, { id: "front", type: "sclerotia" }] as const;
  await using keys = await makeCluster(members);
  const [backNode, frontNode] = members.map((it) => ({
    ...it,
    transport,
    stateDir: keys.stateDir,
  }));
  await using back = await startProgram({ node: backNode });
  await using front = await startProgram({ node: frontNode, back: back.ready });
  await using origin = await startProgram({});
  await using honoProxy = await startProgram({ back: origin.ready });
  const ours = await sideOf([front, back], direction);
  const bare = await sideOf([honoProxy, origin], direction);
  const length = mebibytes * mebibyte;
  const results = await alternate(rounds, {
    ours: () => ours.move(length),
    bare: () => bare.move(length),
  });
  const rates = results.ours.map((it) => it.rate);
  const bareRates = results.bare.map((it) => it.rate);
  return {
    direction,
    transport,
    rate: Math.round(median(rates)),
    bareRate: Math.round(median(bareRates)),
    ratio: ratioOfMedians(rates, bareRates),
    cpu: median(results.ours.map((it) => it.cpu)),
    bareCpu: median(results.bare.map((it) => it.cpu)),
    memory: await ours.extraMebibytes(),
    bareMemory: await bare.extraMebibytes(),
  };
}

/** Measures uploads and downloads. */
export async function benchGatewayFiles(options: BenchOptions): Promise<Report> {
  const rows: Row[] = [];
  for (const transport of options.transports.filter((it) => it !== "memory")) {
    for (const direction of directions) {
      addRows(rows, await measure(transport, direction, options));
    }
  }
  return {
    bench: "gateway_files",
    what:
      `a file of ${options.mebibytes} MiB beside a Hono proxy; medians of ${options.rounds} rounds`,
    columns: [
      { key: "direction", title: "what" },
      { key: "transport", title: "link" },
      { key: "rate", title: "MiB/s" },
      { key: "bareRate", title: "Hono's" },
      { key: "ratio", title: "to Hono's" },
      { key: "cpu", title: "CPU s/GiB" },
      { key: "bareCpu", title: "Hono's" },
      { key: "memory", title: "extra MiB" },
      { key: "bareMemory", title: "Hono's" },
    ],
    rows,
  };
}

async function runNode(settings: BenchNode, back: string | undefined): Promise<void> {
  const gateway = { bindAddress: "127.0.0.1:0", services: ["files"], anonymous: ["files"] };
  const plugins = { "public-gateway": back !== undefined && gateway };
  await using node = await startNode({ ...settings, seed: back, plugins });
  if (back !== undefined) return await serveCommands(node.get(publicGateway).address, commands);
  node.serve(files, {
    upload: (_, { upload }) => lengthOf(upload),
    download(length, { describeFile }) {
      describeFile({ length });
      return blocksOf(length);
    },
  });
  await serveCommands(node.addresses[0], commands);
}

async function runHono(back: string | undefined): Promise<void> {
  const app = new Hono();
  if (back !== undefined) {
    app.all("*", ({ req }) => proxy(`${back}${req.path}?input=${req.query("input")}`, req));
  } else {
    app.put("*", async (it) => it.json(await lengthOf(it.req.raw.body!)));
    app.get("*", (it) => it.body(ReadableStream.from(blocksOf(Number(it.req.query("input"))))));
  }
  await using server = Deno.serve({ hostname: "127.0.0.1", port: 0, onListen() {} }, app.fetch);
  await serveCommands(`http://127.0.0.1:${server.addr.port}`, commands);
}

if (import.meta.main) {
  if (Deno.args[0]?.startsWith("{")) {
    const { node, back } = programArgument<Role>();
    await (node === undefined ? runHono(back) : runNode(node, back));
  } else await runBenches([benchGatewayFiles], { takesMinutes: 2, defaults: { rounds: 3 } });
}
