/**
 * The CPU time that a confining rule adds to a call, when one rule covers 1,000 devices.
 *
 *     deno run -A bench/policy.ts [--seconds 10] [--rounds 10] [--placement apart] [--json]
 *
 * One process holds the devices. Each is a client node with its own tcp link to a hub in another
 * process, and they call in turn, 256 calls at a time. The hub's policy alternates between no rule
 * and one rule. The devices send the frames of calls themselves, because 1,000 copies of the service
 * directory would overload their process. This file is the measured program too, when its argument
 * is a role.
 */
import { decode, encode } from "@mycnet/protocols/codec";
import { messageTypes } from "@mycnet/protocols/frame";
import { fileURLToPath } from "node:url";
import { type PeerLink, peers } from "../core/contracts/peers.ts";
import { codeOf, createNode, type Node } from "../mod.ts";
import { coresOf, onCore, placed } from "./lib/cores.ts";
import { cpuOf, cpuUs } from "./lib/cpu.ts";
import { load, type LoadOptions, type Round } from "./lib/load.ts";
import { echoMessage, serveEchoes } from "./lib/nodes.ts";
import type { BenchOptions } from "./lib/options.ts";
import { Program, programArgument, serveCommands } from "./lib/program.ts";
import type { Report } from "./lib/report.ts";
import { alternate, median, ratioOfMedians } from "./lib/rounds.ts";
import { runBenches } from "./lib/run.ts";
import { sampleOrder } from "./lib/sample.ts";

/** Calls in a row from one device. With single calls, system calls would hide the rule's cost. */
const burst = 64;
const tags = { role: "meter" };
const policies = {
  "no rule": {},
  "one rule": { allow: [{ tags, only: true, call: ["settings/get:{id}", "orders/echo"] }] },
};
type Case = keyof typeof policies;

/** The hub has no fields. */
interface Role {
  readonly hub?: string;
  readonly devices?: number;
}

const plugins = {
  "identity": { insecure: true },
  "tls": false,
  "tcp": { insecure: true },
  // Pings of 1,000 links would be counted as the cost of calls.
  "peers": { healthCheck: { interval: "2m", timeout: "5m" } },
  "admin": false,
  "swim": false,
  "http-gateway": false,
} as const;

/** Measures calls with and without a rule that confines all callers. */
export async function benchPolicy(options: BenchOptions, devices = 1000): Promise<Report> {
  const { seconds, rounds, placement } = options;
  const cores = coresOf(placement);
  const start = (role: Role, core?: number) => {
    const own = fileURLToPath(import.meta.url);
    const words = [Deno.execPath(), "run", "--allow-all", own, JSON.stringify(role)];
    return Program.command<string>(onCore(core, words));
  };
  await using hub = await start({}, cores.server);
  await using fleet = await start({ hub: hub.ready, devices }, cores.caller);
  const turn = (name: Case, ms: number) => async () => {
    await hub.ask("policy", name);
    const isConfined = await fleet.ask<boolean>("prepare");
    if (isConfined !== (name === "one rule")) throw new Error(`"${name}" is not in force`);
    const round = { what: "typed", inFlight: 256, ms } satisfies LoadOptions;
    const { result, us } = await cpuOf([hub], () => fleet.ask<Round>("load", round));
    return { us: us[0] / result.calls, perSecond: result.perSecond };
  };
  const names = Object.keys(policies) as Case[];
  const turns = (ms: number) => Object.fromEntries(names.map((it) => [it, turn(it, ms)]));
  await alternate(2, turns(seconds * 100));
  const results = await alternate(rounds, turns(seconds * 1000 / rounds));
  const of = (name: Case, part: "us" | "perSecond") => results[name].map((it) => it[part]);
  return {
    bench: "policy",
    what: `typed calls from ${devices} devices to a hub over tcp; ${
      placed(placement)
    }; medians of ${rounds} rounds`,
    columns: [
      { key: "policy", title: "hub's policy" },
      { key: "perSecond", title: "calls a second" },
      { key: "us", title: "hub's CPU µs a call" },
      { key: "ratio", title: "to no rule" },
    ],
    rows: names.map((policy) => ({
      policy,
      perSecond: median(of(policy, "perSecond")),
      us: median(of(policy, "us")),
      ratio: ratioOfMedians(of(policy, "us"), of("no rule", "us")),
    })),
  };
}

async function runHub(): Promise<void> {
  await using node = await createNode({
    config: false,
    node: { id: "hub", type: "sclerotia", cluster: "bench", bindAddress: "127.0.0.1:0" },
    plugins,
  });
  serveEchoes(node);
  await serveCommands(node.addresses[0], {
    cpu: cpuUs,
    policy: async (name) => {
      await node.reconfigure({ plugins: { ...plugins, policy: policies[name as Case] } });
    },
  });
}

async function startDevice(id: string, hub: string): Promise<Node> {
  const node = await createNode({
    config: false,
    defaults: false,
    node: { id, type: "hyphae", cluster: "bench", bindAddress: false, metadata: tags },
    plugins,
  });
  await node.cluster.join([hub]);
  return node;
}

/** Sends the frame of a call, and runs `done` with its response. Any other end stops the bench. */
function call(link: PeerLink, body: Uint8Array, done: () => void): void {
  link.open(messageTypes["service.call"], { route: "orders/echo" }, body, false, {
    item() {},
    end() {},
    writable() {},
    response: done,
    failure: (_fields, failure) => reportError(new Error(JSON.stringify(decode(failure)))),
    closed: ({ message }) => reportError(new Error(message)),
  });
}

async function runFleet(hub: string, count: number): Promise<void> {
  const devices: Node[] = [];
  for (let at = 0; at < count; at++) devices.push(await startDevice(`meter-${at}`, hub));
  const links = devices.map((it) => it.get(peers).link("hub")!);
  const body = encode(sampleOrder);
  let next = 0;
  const typed = (done: () => void) => call(links[Math.floor(next++ / burst) % count], body, done);
  await serveCommands("", {
    /** Has the hub match each device's rules, which it does once. True if they are confined. */
    async prepare() {
      await Promise.all(links.map((it) => new Promise<void>((done) => call(it, body, done))));
      const answer = await devices[0].request("hub", echoMessage, new Uint8Array(1)).catch(codeOf);
      return answer === "permission_denied";
    },
    load: (options) => load({ typed }, options as LoadOptions),
  });
  await Promise.all(devices.map((it) => it.stop()));
}

if (import.meta.main) {
  if (Deno.args[0]?.startsWith("{")) {
    const { hub, devices = 0 } = programArgument<Role>();
    await (hub === undefined ? runHub() : runFleet(hub, devices));
  } else {await runBenches([benchPolicy], {
      takesMinutes: 1,
      defaults: { seconds: 10, rounds: 10 },
    });}
}
