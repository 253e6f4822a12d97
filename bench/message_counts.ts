/**
 * The messages of queries and of idle hosts as a cluster grows. It is simulated, so the counts do not
 * depend on the machine.
 *
 *     deno run -A bench/message_counts.ts [--json]
 *
 * Three hosts are full nodes, and the others workers. The type has 96 shards. Leases and gossip are off.
 */
import type { Node } from "../mod.ts";
import { simulate, simulatedNode, type Simulation } from "../simulation.ts";
import {
  hostTickets,
  messagesDuring,
  messagesOf,
  narrowQueries,
  ticketOf,
} from "../tests/harness/message_counts.ts";
import type { Report } from "./lib/report.ts";
import { runBenches } from "./lib/run.ts";

const sizes = [9, 48];
const fullNodes = ["h0", "h1", "h2"];
const ticket = ticketOf(true, 96);
const idleSeconds = 30;

async function startNode(sim: Simulation, id: string): Promise<Node> {
  const type = fullNodes.includes(id) ? "sclerotia" : "rhizomorph";
  const plugins = {
    raft: true,
    file: {},
    peers: { paths: { enabled: false } }, // A simulated machine would count as two networks.
    static: { seeds: fullNodes.map((it) => `${it}:7000`) },
    policy: { allow: [{ nodes: ["caller"], read: ["sessions"] }] },
  };
  return (await sim.node(id, simulatedNode({ node: { type }, plugins }))).value;
}

async function measure(sim: Simulation, size: number): Promise<Map<string, number>> {
  const hosts: Node[] = [];
  while (hosts.length < size) hosts.push(await startNode(sim, `h${hosts.length}`));
  const caller = await startNode(sim, "caller");
  await sim.run(5000);
  await Promise.all(hosts.map((it) => hostTickets(it, ticket).whenReady({ timeout: "2m" })));
  for (let at = 0; at < 40; at++) {
    await caller.session(ticket, `acme/${at}`).open(at, { timeout: "1m" });
  }
  await sim.run(20_000);
  const idle = await messagesDuring(() => sim.run(1000 * idleSeconds));
  const counts = new Map([["an idle host's second", idle / idleSeconds / size]]);
  const operations = {
    ...narrowQueries(caller, ticket, "acme"),
    "a page of all partitions": () =>
      caller.sessions(ticket).index("byState", { isOpen: true }).page({ limit: 20 }),
  };
  for (const [what, run] of Object.entries(operations)) {
    counts.set(what, await messagesOf(sim, run));
  }
  return counts;
}

/** Counts the messages at each size. */
export async function benchMessageCounts(): Promise<Report> {
  const rows = new Map<string, Record<string, string | number>>();
  const network = { delay: { kind: "constant", ms: 0.1 } } as const;
  for (const size of sizes) {
    await simulate({ seed: 1, runs: 1, stopNodes: false, maxEvents: 1e9, network }, async (sim) => {
      for (const [what, count] of await measure(sim, size)) {
        rows.getOrInsert(what, { what })[size] = count;
      }
    });
  }
  return {
    bench: "message_counts",
    what: "messages, by the number of hosts",
    columns: ["what", ...sizes].map(String).map((key) => ({ key, title: key })),
    rows: [...rows.values()],
  };
}

if (import.meta.main) await runBenches([benchMessageCounts], { takesMinutes: 1 });
