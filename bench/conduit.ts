/**
 * The lists of examples/conduit on three nodes, beside Hono with one well-indexed PostgreSQL.
 *
 *     deno run -A bench/conduit.ts [--articles 20000] [--seconds 4] [--rounds 4] [--json]
 *
 * There are 1,000 users, and an article has about 2 kB. Each request is signed in, and asks for 20
 * articles and their total. One caller sends them over HTTP, to each node in turn. The nodes use
 * mutual TLS and three copies. PostgreSQL has no standby and no TLS. The run fails
 * unless both sides give the same answers.
 *
 * Messages and kB are what the nodes send to each other. CPU time is that of all processes of a
 * side, without the caller. All include background work. Each request warms up for `--seconds` too.
 */
import { sign } from "hono/jwt";
import assert from "node:assert/strict";
import { freePorts } from "../tests/harness/ports.ts";
import { startOurs } from "./coordination.ts";
import { treeCpuUs } from "./lib/cpu.ts";
import type { BenchOptions } from "./lib/options.ts";
import { Program } from "./lib/program.ts";
import { addRows } from "./lib/progress.ts";
import type { Report } from "./lib/report.ts";
import { alternate, median, ratioOfMedians } from "./lib/rounds.ts";
import { runBenches } from "./lib/run.ts";
import { rareTag, readers, secret, userId } from "./programs/conduit_data.ts";
import { startPeer } from "./sessions.ts";

/** One side of the comparison. */
interface Side {
  readonly urls: readonly string[];
  readonly programs: readonly Program[];
}

interface ListRequest {
  readonly path: string;
  readonly token: string;
}

/** What one round has taken. */
interface Cost {
  readonly requests: number;
  readonly cpuMsEach: number;
}

function progress(step: string): void {
  console.error(`conduit, ${Math.round(performance.now() / 1000)} s: ${step}`);
}

async function startConduit(
  stack: AsyncDisposableStack,
  { articles }: BenchOptions,
): Promise<Side> {
  const program = new URL("./programs/conduit.ts", import.meta.url);
  const { client, voters } = await startOurs(stack, program);
  await client[Symbol.asyncDispose]();
  for (let filled = 0; filled < articles;) {
    progress(`importing articles, ${filled} of ${articles}`);
    filled = await voters[0].ask<number>("fill", articles);
  }
  return {
    urls: await Promise.all(voters.map((it) => it.ask<string>("address"))),
    programs: voters,
  };
}

async function startPostgres(stack: AsyncDisposableStack, options: BenchOptions): Promise<Side> {
  progress("filling PostgreSQL");
  const ports = freePorts(2);
  const settings = { ports, hasStandby: false, sharedBuffers: "512MB" };
  const database = await startPeer(stack, "postgres", options, settings);
  if (database === undefined) throw new Error("this benchmark needs PostgreSQL");
  const program = new URL("./programs/conduit_postgres.ts", import.meta.url);
  const server = stack.use(await Program.start(program, { port: ports[0] }));
  await server.ask("fill", options.articles);
  return { urls: [await server.ask<string>("address")], programs: [server, database] };
}

async function get(url: string, { path, token }: ListRequest): Promise<string> {
  const response = await fetch(`${url}/api${path}`, {
    headers: { authorization: `Token ${token}` },
  });
  const body = await response.text();
  assert.equal(response.status, 200, `${path}: ${body}`);
  return body;
}

async function runRound({ urls, programs }: Side, request: ListRequest, ms: number): Promise<Cost> {
  const beforeUs = treeCpuUs(programs);
  const endMs = performance.now() + ms;
  let requests = 0;
  do {
    for (const url of urls) await get(url, request);
    requests += urls.length;
  } while (performance.now() < endMs);
  return { requests, cpuMsEach: (treeCpuUs(programs) - beforeUs) / 1000 / requests };
}

async function trafficOf({ programs }: Side): Promise<{ messages: number; bytes: number }> {
  const all = await Promise.all(programs.map((it) => it.ask<Record<string, number>>("traffic")));
  const sum = (name: string): number => all.reduce((total, it) => total + it[name], 0);
  return { messages: sum("messages_sent"), bytes: sum("bytes_sent") };
}

async function measure(
  ours: Side,
  peer: Side,
  request: ListRequest,
  { seconds, rounds }: BenchOptions,
): Promise<Report["rows"][number]> {
  const expected = JSON.parse(await get(peer.urls[0], request));
  assert.ok(expected.articles.length > 0, `${request.path} finds nothing`);
  for (const url of ours.urls) assert.deepEqual(JSON.parse(await get(url, request)), expected);
  const sides = {
    ours: () => runRound(ours, request, 1000 * seconds / rounds),
    peer: () => runRound(peer, request, 1000 * seconds / rounds),
  };
  await alternate(rounds, sides);
  const found = await alternate(rounds, sides);
  // Counted apart, so that the idle traffic during the peer's turns is left out.
  const before = await trafficOf(ours);
  const { requests } = await runRound(ours, request, 1000 * seconds / 3);
  const after = await trafficOf(ours);
  const ourMs = found.ours.map((it) => it.cpuMsEach);
  const peerMs = found.peer.map((it) => it.cpuMsEach);
  return {
    "matches": expected.articlesCount,
    "messages": (after.messages - before.messages) / requests,
    "kB": (after.bytes - before.bytes) / 1000 / requests,
    "CPU ms": median(ourMs),
    "peer's CPU ms": median(peerMs),
    "times": ratioOfMedians(ourMs, peerMs),
  };
}

/** Measures each request on both sides, in turns. */
export async function benchConduit(options: BenchOptions): Promise<Report> {
  await using stack = new AsyncDisposableStack();
  const ours = await startConduit(stack, options);
  const peer = await startPostgres(stack, options);
  const lists = [
    ["newest articles", "/articles", readers.of50],
    ["one tag", `/articles?tag=${rareTag}`, readers.of50],
    ["feed of 50 authors", "/articles/feed", readers.of50],
    ["feed of 500 authors", "/articles/feed", readers.of500],
    ["the last page", `/articles?offset=${options.articles - 20}`, readers.of50],
  ] as const;
  const rows: Report["rows"][number][] = [];
  for (const [name, path, reader] of lists) {
    progress(name);
    const request = { path, token: await sign({ sub: userId(reader) }, secret) };
    // The first warm-up is longer, so that the code is compiled and the fill's merges have ended.
    if (rows.length === 0) {
      await Promise.all([ours, peer].map((it) => runRound(it, request, 5000 * options.seconds)));
    }
    addRows(rows, { request: name, ...await measure(ours, peer, request, options) });
  }
  return {
    bench: "conduit",
    what: `the cost of one request with ${options.articles} articles, beside Hono with PostgreSQL`,
    columns: Object.keys(rows[0]).map((key) => ({ key, title: key })),
    rows,
  };
}

if (import.meta.main) {
  await runBenches([benchConduit], { takesMinutes: 3, defaults: { seconds: 4, rounds: 4 } });
}
