/**
 * What a request over HTTP costs a node, beside a Hono route that gives the same answer.
 *
 *     deno run -A bench/gateway.ts [--seconds 3] [--rounds 4] [--json]
 *
 * A call is an order through the public gateway, with a bearer token, served by the same node; the
 * bare route parses input and output with the same schema. Processor time is the server's. Requests
 * a second may be bounded by the one process that asks. This file is the measured program too.
 *
 * Hono runs bare, and with its own middleware for what the gateway does too: a request id, a bearer
 * token, a limit on the body and a timeout.
 *
 * Floor: unlike both, the gateway also checks the host and a rate limit, and routes the call.
 */
import { Hono } from "hono";
import { bearerAuth } from "hono/bearer-auth";
import { bodyLimit } from "hono/body-limit";
import { requestId } from "hono/request-id";
import { timeout } from "hono/timeout";
import { createNode } from "../mod.ts";
import { publicGateway } from "../plugin.ts";
import { tempFolder, unstableFlags } from "../tests/harness/processes.ts";
import { cpuOf, cpuUs } from "./lib/cpu.ts";
import { load } from "./lib/load.ts";
import { serveEchoes } from "./lib/nodes.ts";
import { order } from "./lib/order.ts";
import type { BenchOptions } from "./lib/options.ts";
import { Program, programArgument, serveCommands } from "./lib/program.ts";
import { addRows } from "./lib/progress.ts";
import type { Report, Row } from "./lib/report.ts";
import { alternate, median, ratioOfMedians } from "./lib/rounds.ts";
import { runBenches } from "./lib/run.ts";
import { sampleOrder } from "./lib/sample.ts";

type Addresses = Readonly<Record<"gateway" | "admin", string>>;

interface Face {
  readonly name: string;
  readonly at: keyof Addresses;
  readonly path: string;
  readonly body?: unknown;
}

const token = "the-token-of-this-bench";
const inFlight = 32;
const faces: readonly Face[] = [
  { name: "a call", at: "gateway", path: "/services/orders/echo", body: sampleOrder },
  { name: "REST", at: "admin", path: "/api/v1/cluster" },
  {
    name: "GraphQL",
    at: "admin",
    path: "/graphql",
    body: {
      query: "{ topology { localNode clusterSize members { id type address state health } } }",
    },
  },
];

async function ask({ ready }: Program<Addresses>, { at, path, body }: Face): Promise<string> {
  const response = await fetch(ready[at] + path, {
    headers: { authorization: `Bearer ${token}`, "content-type": "application/json" },
    ...(body !== undefined && { method: "POST", body: JSON.stringify(body) }),
  });
  const text = await response.text();
  if (!response.ok || text.startsWith('{"errors"')) throw new Error(`${path}: ${text}`);
  return text;
}

/** Measures the faces that speak HTTP. */
export async function benchGateway({ seconds, rounds }: BenchOptions): Promise<Report> {
  const start = (it: object) =>
    Program.start<Addresses>(new URL(import.meta.url), it, unstableFlags);
  await using folder = await tempFolder();
  await using node = await start({ stateDir: folder.path });
  await using hono = await start({});
  await using guarded = await start({ hasMiddleware: true });
  const rows: Row[] = [];
  for (const face of faces) {
    const answer = JSON.parse(await ask(node, face));
    await hono.ask("answer", answer);
    await guarded.ask("answer", answer);
    const round = (server: Program<Addresses>) => async () => {
      const one = (done: () => void) => void ask(server, face).then(done);
      const options = { what: "one", inFlight, ms: seconds * 1000 / rounds };
      const { result, us } = await cpuOf([server], () => load({ one }, options));
      return { perSecond: result.perSecond, us: us[0] / result.calls };
    };
    const sides = { ours: round(node), bare: round(hono), equal: round(guarded) };
    await alternate(rounds, sides); // To warm up.
    const { ours, bare, equal } = await alternate(rounds, sides);
    const us = ours.map((it) => it.us);
    const bareUs = bare.map((it) => it.us);
    const equalUs = equal.map((it) => it.us);
    addRows(rows, {
      face: face.name,
      perSecond: Math.round(median(ours.map((it) => it.perSecond))),
      bare: Math.round(median(bare.map((it) => it.perSecond))),
      us: median(us),
      bareUs: median(bareUs),
      ratio: ratioOfMedians(us, bareUs),
      equalUs: median(equalUs),
      equalRatio: ratioOfMedians(us, equalUs),
    });
  }
  return {
    bench: "gateway",
    what: `requests over HTTP/1.1 beside Hono, ${inFlight} in flight; medians of ${rounds} rounds`,
    columns: [
      { key: "face", title: "what" },
      { key: "perSecond", title: "requests/s" },
      { key: "bare", title: "Hono's" },
      { key: "us", title: "CPU µs" },
      { key: "bareUs", title: "Hono's" },
      { key: "ratio", title: "CPU to Hono's" },
      { key: "equalUs", title: "Hono's with middleware" },
      { key: "equalRatio", title: "CPU to that" },
    ],
    rows,
  };
}

async function runNode(stateDir: string): Promise<void> {
  const bindAddress = "127.0.0.1:0";
  const rate = { perSecond: 1e6 };
  await using node = await createNode({
    config: false,
    node: { id: "server", cluster: "bench", bindAddress: false, stateDir },
    plugins: {
      identity: { insecure: true },
      tls: false,
      admin: { bindAddress, token },
      graphql: {},
      "public-gateway": { bindAddress, services: ["orders"], tokens: { bench: { token } }, rate },
    },
  });
  serveEchoes(node);
  await serveCommands({ gateway: node.get(publicGateway).address, admin: node.adminAddress }, {
    cpu: cpuUs,
  });
}

async function runHono(hasMiddleware: boolean): Promise<void> {
  let answer = {};
  const app = new Hono();
  if (hasMiddleware) {
    app.use(
      requestId(),
      bearerAuth({ token }),
      bodyLimit({ maxSize: 1024 * 1024 }),
      timeout(10_000),
    );
  }
  app
    .post(faces[0].path, async (it) => it.json(order.parse(order.parse(await it.req.json()))))
    .notFound(async (it) => {
      if (it.req.method === "POST") await it.req.json();
      return it.json(answer);
    });
  await using server = Deno.serve({ hostname: "127.0.0.1", port: 0, onListen() {} }, app.fetch);
  const address = `http://127.0.0.1:${server.addr.port}`;
  await serveCommands({ gateway: address, admin: address }, {
    cpu: cpuUs,
    answer: (it) => answer = it as object,
  });
}

if (import.meta.main) {
  if (Deno.args[0]?.startsWith("{")) {
    const { stateDir, hasMiddleware = false } = programArgument<
      { stateDir?: string; hasMiddleware?: boolean }
    >();
    await (stateDir === undefined ? runHono(hasMiddleware) : runNode(stateDir));
  } else await runBenches([benchGateway], { takesMinutes: 2, defaults: { rounds: 4 } });
}
