/** A node of the bench of replication: it sends or takes a memory, commits a region, or relays. */
import { randomFillSync } from "node:crypto";
import { crc32 } from "node:zlib";
import { memoryExchange, type PageChannel, replication } from "../../core/contracts/memory.ts";
import { createNode, type Region } from "../../mod.ts";
import { type BareSocket, type CertificateFiles, connect, listen } from "../baseline/sockets.ts";
import { programArgument, serveCommands } from "../lib/program.ts";
import { median } from "../lib/rounds.ts";

/** What it is started with. `client` is the primary, `server` the backup. */
export interface ReplicationArgument {
  readonly id: "client" | "server" | "relay";
  readonly transport: "tcp" | "tls";
  readonly stateDir: string;
  readonly files: CertificateFiles;
  readonly bindAddress: string;
  readonly seeds: readonly string[];
  /** Of the memory that is synchronised. */
  readonly bytes: number;
  readonly compression?: "always";
}

/** How a synchronisation went. */
export interface Filled {
  readonly ms: number;
  /** Wall-clock times, and the bytes that had arrived by then. */
  readonly progress: readonly (readonly [atMs: number, bytes: number])[];
}

const { id, transport, stateDir, files, bindAddress, seeds, bytes, compression } = programArgument<
  ReplicationArgument
>();
const regionBytes = 64 << 20;
const dirtyPages = 100;
const node = await createNode({
  config: false,
  log: () => {},
  node: { id, stateDir, bindAddress },
  plugins: {
    ...(transport === "tcp" && { "tls": false, "tcp": { insecure: true } }),
    ...(transport === "tls" && { "replication": {} }),
    "memory-exchange": { compression },
    "relay": {},
    "swim": false,
    "admin": false,
    "http-gateway": false,
  },
});
if (seeds.length > 0) await node.cluster.join(seeds);
const exchange = node.get(memoryExchange);
const noise = randomFillSync(new Uint8Array(1 << 20));
const memory = new Uint8Array(id === "relay" ? 0 : bytes);
if (id === "client") scramble(memory);
let region: Region;
let bare: BareSocket;
let answered = () => {};

/** Fills with what no chunk can compress. */
function scramble(target: Uint8Array): void {
  for (let at = 0; at < target.length; at += noise.length) target.set(noise, at);
}

/** Writes so many random bytes to each of a hundred pages all over a region. */
function scribble(target: Uint8Array, length: number): void {
  const stride = Math.floor(regionBytes / 4096 / dirtyPages);
  for (let n = 0; n < dirtyPages; n++) {
    const from = Math.floor(Math.random() * (noise.length - length));
    const page = n * stride + Math.floor(Math.random() * stride);
    target.set(noise.subarray(from, from + length), page * 4096);
  }
}

/** The median time of a step, in ms. */
async function timed(ms: number, step: () => Promise<unknown>, before = () => {}) {
  const times: number[] = [];
  for (const untilMs = performance.now() + ms; performance.now() < untilMs;) {
    before();
    const sinceMs = performance.now();
    await step();
    times.push(performance.now() - sinceMs);
  }
  return median(times);
}

async function fill(channel: PageChannel): Promise<Filled> {
  const progress: [number, number][] = [];
  const arrived = () => channel.status().ways.reduce((sum, it) => sum + it.bytes, 0);
  const timer = setInterval(() => progress.push([Date.now(), arrived()]), 20);
  const sinceMs = performance.now();
  await channel.fill(memory).finally(() => clearInterval(timer));
  return { ms: performance.now() - sinceMs, progress };
}

/** Rounds a second of a program that computes on a hundred pages, and commits ten times a second or never. */
async function work(ms: number, commits: boolean): Promise<number> {
  const words = new Int32Array(region.bytes.buffer);
  const timer = setInterval(() => commits && region.commit(), 100);
  const sinceMs = performance.now();
  let rounds = 0;
  for (; performance.now() - sinceMs < ms; rounds++) {
    for (let page = 0; page < dirtyPages; page++) {
      for (let at = page * 160 * 1024, end = at + 1024; at < end; at++) {
        words[at] = Math.imul(words[at], 1_664_525) + at;
      }
    }
    await new Promise(setImmediate);
  }
  clearInterval(timer);
  return rounds * 1000 / (performance.now() - sinceMs);
}

/** Says a byte for each hundred pages. */
function answerPages(socket: BareSocket): void {
  let count = 0;
  socket.open(({ length }) => {
    count = (count + length) % (dirtyPages * 4096);
    if (count === 0) socket.write(Uint8Array.of(1), () => {});
  });
}

await serveCommands(node.addresses[0], {
  accept(id) {
    // Touched before, and not what is to come.
    exchange.accept("client", String(id), { bytes: memory.fill(0), applied() {}, lost() {} });
  },
  async fill(id) {
    using channel = await exchange.connect("server", String(id), new AbortController().signal);
    return await fill(channel);
  },
  checksum: () => crc32(memory),
  listen: async () => (await listen("tls", files, answerPages)).address,
  async open(address) {
    bare = await connect("tls", files, String(address));
    bare.open(() => answered());
    region = await node.memory(crypto.randomUUID(), { bytes: regionBytes, requireBackup: true });
    await region.commit();
    scramble(region.bytes);
    await region.commit();
    return region.tracking.by;
  },
  bare: (ms) =>
    timed(Number(ms), () =>
      new Promise<void>((resolve) => {
        answered = resolve;
        bare.write(noise.subarray(0, dirtyPages * 4096), () => {});
      })),
  commit(options) {
    const { ms, length } = options as { ms: number; length: number };
    return timed(ms, () => region.commit(), () => scribble(region.bytes, length));
  },
  work: (options) => work(...options as Parameters<typeof work>),
  status: async () =>
    (await node.get(replication).list()).find(({ name }) => name === region.name)!.status,
});
Deno.exit(0); // Sockets are open; nobody needs them any more.
