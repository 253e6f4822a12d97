/**
 * The CPU time that routing rules add to a call, and the share of calls that a 5% canary gets.
 *
 *     deno run -A bench/routing_rules.ts [--seconds 3] [--rounds 10] [--placement apart] [--json]
 *
 * One caller process calls one server process over tcp, 256 calls at a time, each with the same
 * kind of metadata. The cases take turns, and differ only in the caller's rules. Every destination
 * is that one server, so that batching is the same. The shares are measured with three nodes in this
 * process. This file is the measured program too, when its argument is a node.
 */
import { fileURLToPath } from "node:url";
import { z } from "zod";
import { type RoutingRule, services } from "../core/contracts/services.ts";
import { createNode, defineService } from "../mod.ts";
import { createTestCluster } from "../testing.ts";
import { coresOf, onCore, placed } from "./lib/cores.ts";
import { cpuOf, cpuUs } from "./lib/cpu.ts";
import { load, type LoadOptions, type Round } from "./lib/load.ts";
import { orders, serveEchoes } from "./lib/nodes.ts";
import type { BenchOptions } from "./lib/options.ts";
import { Program, programArgument, serveCommands } from "./lib/program.ts";
import { addRows } from "./lib/progress.ts";
import type { Report } from "./lib/report.ts";
import { alternate, median, ratioOfMedians } from "./lib/rounds.ts";
import { runBenches } from "./lib/run.ts";
import { sampleOrder } from "./lib/sample.ts";

const sticky = { metadata: "user" };
const to = (percent: number) => [{ version: orders.version, percent, shared: true }];

/** 99 rules that do not match, and a sticky one that does. */
function hundred(keyOf: (at: number) => string): RoutingRule[] {
  const others = Array.from({ length: 99 }, (_, at) => ({
    name: `rule-${at}`,
    match: { metadata: { [keyOf(at)]: `tenant-${at}` } },
    to: to(100),
  }));
  return [...others, { name: "last", match: { metadata: { tenant: "acme" } }, to: to(5), sticky }];
}

const cases = {
  "no rule": [],
  "tenant pin": [{ name: "pin", match: { metadata: { tenant: "acme" } }, to: to(100) }],
  "sticky canary": [{ name: "canary", to: to(5), sticky }],
  "100 rules on one key": hundred(() => "tenant"),
  "100 rules on 100 keys": hundred((at) => `key-${at}`),
} satisfies Record<string, readonly RoutingRule[]>;
type Case = keyof typeof cases;

/** Measures routing rules. */
export async function benchRoutingRules(options: BenchOptions): Promise<Report> {
  const calls = Math.ceil(options.seconds * 10_000);
  return {
    bench: "routing_rules",
    what: `CPU time of caller and server for a typed call over tcp; ${
      placed(options.placement)
    }; medians of ${options.rounds} rounds; a canary's share of ${calls} calls`,
    columns: [
      { key: "rules", title: "rules" },
      { key: "us", title: "CPU µs a call" },
      { key: "ratio", title: "to no rule" },
      { key: "callerRatio", title: "caller alone" },
      { key: "share", title: "canary's %" },
      { key: "error", title: "standard error" },
    ],
    rows: [...await cpuRows(options), ...await shareRows(calls)],
  };
}

async function cpuRows({ seconds, rounds, placement }: BenchOptions): Promise<Report["rows"]> {
  const cores = coresOf(placement);
  const start = (node: { readonly server?: string }, core?: number) => {
    const own = fileURLToPath(import.meta.url);
    const words = [Deno.execPath(), "run", "--allow-all", own, JSON.stringify(node)];
    return Program.command<string>(onCore(core, words));
  };
  await using server = await start({}, cores.server);
  await using caller = await start({ server: server.ready }, cores.caller);
  const names = Object.keys(cases) as Case[];
  const turn = (name: Case, ms: number) => async () => {
    await caller.ask("rules", name);
    const round = { what: "typed", inFlight: 256, ms } satisfies LoadOptions;
    const { result, us } = await cpuOf([caller, server], () => caller.ask<Round>("load", round));
    return { both: (us[0] + us[1]) / result.calls, caller: us[0] / result.calls };
  };
  const turns = (ms: number) => Object.fromEntries(names.map((it) => [it, turn(it, ms)]));
  await alternate(2, turns(seconds * 100));
  const results = await alternate(rounds, turns(seconds * 1000 / rounds));
  const of = (name: Case, part: "both" | "caller") => results[name].map((it) => it[part]);
  return names.map((rules) => ({
    rules,
    us: median(of(rules, "both")),
    ratio: ratioOfMedians(of(rules, "both"), of("no rule", "both")),
    callerRatio: ratioOfMedians(of(rules, "caller"), of("no rule", "caller")),
  }));
}

async function shareRows(calls: number): Promise<Report["rows"]> {
  const methods = { version: { input: z.void(), output: z.number() } };
  const probe = (version: number) => defineService("probe", { version, methods });
  await using cluster = await createTestCluster(3);
  const [caller, ...servers] = cluster.nodes;
  servers.forEach((node, at) => node.serve(probe(at + 1), { version: () => at + 1 }));
  const client = caller.client(probe(1));
  for (const { id: node } of servers) await client.version(undefined, { node });
  const rows: Report["rows"][number][] = [];
  for (const [name, key] of [["5%, at random", undefined], ["5%, by user", sticky]] as const) {
    const rules = [{ name: "canary", to: [{ version: 2, percent: 5 }], sticky: key }];
    caller.get(services).setRoute("probe", { rules });
    let canary = 0;
    for (let at = 0; at < calls; at++) {
      if (await client.version(undefined, { metadata: { user: `user-${at}` } }) === 2) canary++;
    }
    const error = 100 * Math.sqrt(0.05 * 0.95 / calls);
    addRows(rows, { rules: name, share: 100 * canary / calls, error });
  }
  return rows;
}

/** The measured node. */
async function runNode({ server }: { readonly server?: string }): Promise<void> {
  const id = server === undefined ? "server" : "client";
  await using node = await createNode({
    config: false,
    node: { id, type: "sclerotia", cluster: "bench", bindAddress: "127.0.0.1:0" },
    plugins: {
      identity: { insecure: true },
      tls: false,
      tcp: { insecure: true },
      admin: false,
      "http-gateway": false,
    },
  });
  if (server === undefined) serveEchoes(node);
  else await node.cluster.join([server]);
  const client = node.client(orders);
  const users = Array.from({ length: 1024 }, (_, at) => ({
    metadata: { tenant: "acme", user: `user-${100_000 + at}` },
  }));
  let next = 0;
  const typed = (done: () => void) =>
    void client.echo(sampleOrder, users[next++ & 1023]).then(done);
  await serveCommands(node.addresses[0] ?? "", {
    cpu: cpuUs,
    rules: (name) => node.get(services).setRoute(orders.name, { rules: cases[name as Case] }),
    load: (options) => load({ typed }, options as LoadOptions),
  });
}

if (import.meta.main) {
  if (Deno.args[0]?.startsWith("{")) await runNode(programArgument<{ server?: string }>());
  else await runBenches([benchRoutingRules], { takesMinutes: 1 });
}
