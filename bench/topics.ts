/**
 * Topics beside NATS: deliveries of 128-byte values per second of the CPU time of all processes.
 *
 *     deno run -A bench/topics.ts [--seconds 1.5] [--rounds 4] [--no-install] [--json]
 *
 * One process publishes random bytes in bursts, and 1 or 10 processes subscribe, all over TLS. The
 * next burst starts when every subscriber has the last, so nothing is dropped. NATS has its server
 * in between, which must be on the path, and its own client runs on Node.
 */
import { freePort } from "../tests/harness/ports.ts";
import { makeCluster } from "./lib/cluster.ts";
import { need, peerCommand, PeerMissing } from "./lib/comparison.ts";
import { treeCpuUs } from "./lib/cpu.ts";
import type { BenchOptions } from "./lib/options.ts";
import { Program } from "./lib/program.ts";
import { addRows } from "./lib/progress.ts";
import type { Report } from "./lib/report.ts";
import { alternate, median, ratioOfMedians } from "./lib/rounds.ts";
import { runBenches } from "./lib/run.ts";

const burst = 20_000;

/** The processes of one system. */
interface Side {
  readonly publisher: Program;
  readonly subscribers: readonly Program[];
}

async function startOurs(stack: AsyncDisposableStack, count: number): Promise<Side> {
  const ids = Array.from({ length: count }, (_, at) => `subscriber-${at}`);
  const workers = ids.map((id) => ({ id, type: "rhizomorph" as const }));
  const { stateDir } = stack.use(
    await makeCluster([{ id: "publisher", type: "sclerotia" }, ...workers]),
  );
  const url = new URL("./programs/topics.ts", import.meta.url);
  const start = async (id: string, seed?: unknown) =>
    stack.use(await Program.start(url, { stateDir, id, seed }));
  const publisher = await start("publisher");
  const subscribers: Program[] = [];
  for (const id of ids) subscribers.push(await start(id, publisher.ready));
  return { publisher, subscribers };
}

async function startNats(
  stack: AsyncDisposableStack,
  count: number,
  install: boolean,
): Promise<Side> {
  await need(["nats-server", "--version"], "apt-get install nats-server");
  const command = await peerCommand(stack, "nats_topics.mjs", install);
  const files = stack.use(await makeCluster([{ id: "nats", type: "sclerotia" }])).files("nats");
  const port = freePort();
  const env = { PATH: `${Deno.env.get("PATH")}:/usr/sbin`, NODE_ENV: "production" };
  const start = async (role: string) =>
    stack.use(await Program.command([...command, JSON.stringify({ role, port, files })], { env }));
  const publisher = await start("publisher");
  const subscribers: Program[] = [];
  while (subscribers.length < count) subscribers.push(await start("subscriber"));
  return { publisher, subscribers };
}

/** Returns the deliveries per second of CPU time. */
async function round({ publisher, subscribers }: Side, ms: number): Promise<number> {
  const beforeUs = treeCpuUs([publisher, ...subscribers]);
  const untilMs = performance.now() + ms;
  let deliveries = 0;
  do {
    await publisher.ask("publish", burst);
    await Promise.all(subscribers.map((it) => it.ask("receive", burst)));
    deliveries += burst * subscribers.length;
  } while (performance.now() < untilMs);
  return 1e6 * deliveries / (treeCpuUs([publisher, ...subscribers]) - beforeUs);
}

/** Measures topics and NATS in turns, for each number of subscribing processes. */
export async function benchTopics(
  { seconds, rounds, install }: BenchOptions,
  counts: readonly number[] = [1, 10],
): Promise<Report> {
  const rows: Report["rows"][number][] = [];
  for (const subscribers of counts) {
    await using stack = new AsyncDisposableStack();
    const ours = await startOurs(stack, subscribers);
    const sides: Record<string, () => Promise<number>> = {
      ours: () => round(ours, 1000 * seconds),
    };
    try {
      const nats = await startNats(stack, subscribers, install);
      sides.nats = () => round(nats, 1000 * seconds);
    } catch (error) {
      if (!(error instanceof PeerMissing)) throw error;
      console.error(`topics: NATS SKIPPED: ${error.message}`);
    }
    await alternate(1, sides);
    const rates = await alternate(rounds, sides);
    const beside = rates.nats &&
      { nats: median(rates.nats), times: ratioOfMedians(rates.ours, rates.nats) };
    addRows(rows, { subscribers, ours: median(rates.ours), ...beside });
  }
  return {
    bench: "topics",
    what: "deliveries of 128 bytes over TLS, per second of the CPU time of all processes",
    columns: ["subscribers", "ours", "nats", "times"].map((key) => ({ key, title: key })),
    rows,
  };
}

if (import.meta.main) {
  await runBenches([benchTopics], { takesMinutes: 2, defaults: { seconds: 1.5, rounds: 4 } });
}
