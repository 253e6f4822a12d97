/**
 * Sessions beside Restate's virtual objects, Redis and PostgreSQL: three hosts and a client.
 *
 *     deno run -A bench/sessions.ts [--seconds 2] [--rounds 3] [--runs 3] [--json]
 *
 * 256 callers add to the balance of a random one of 10,000 keys. Ours use mutual TLS and the peers
 * plain TCP, each as it comes. Restate is installed from npm, and Redis is `redis-server` on the
 * PATH. `--runs` is the number of hosts killed, and of hosts stopped with SIGSTOP.
 *
 * Floor: the four processes saturate two cores, and no JavaScript function has over 3% of a host's
 * time. A transfer takes five calls and three log entries. A handler with outside effects waits for
 * the commit before it.
 */
import { freePorts } from "../tests/harness/ports.ts";
import { postgresMissing } from "../tests/harness/postgres.ts";
import { tempFolder } from "../tests/harness/processes.ts";
import { startOurs } from "./coordination.ts";
import type { Round } from "./lib/load.ts";
import type { BenchOptions } from "./lib/options.ts";
import { need, peerCommand, PeerMissing } from "./lib/comparison.ts";
import { Program } from "./lib/program.ts";
import { addRows } from "./lib/progress.ts";
import type { Report } from "./lib/report.ts";
import { alternate, median, quantile, ratioOfMedians } from "./lib/rounds.ts";
import { runBenches } from "./lib/run.ts";

type Row = Report["rows"][number];
type Cluster = Awaited<ReturnType<typeof startOurs>>;

/** Each row: our subject, its baseline, and the target for their ratio. */
const comparisons = [
  ["durable updates/s, to Restate", "durable", "restate", "10"],
  ["durable updates/s, to writes of the coordination store", "durable", "store", "1"],
  ["durable updates/s, to Redis with a replica", "durable", "redis", "1.6"],
  ["memory-only updates/s, to plain typed calls", "memory", "call", "0.25"],
  ["transfers/s, to durable updates", "transfer", "durable", "0.28"],
  ["transfers/s, to PostgreSQL with a synchronous standby", "transfer", "postgres", "1.5"],
  ["durable updates/s of one hot key, to random keys", "hot", "durable", "1"],
  ["the same with an async handler", "hotAsync", "durable", "0.7"],
  ["the same with an async handler that has outside effects", "hotEffects", "durable", ""],
  ["the same if one call in ten changes nothing", "hotMixed", "durable", ""],
  ["read-only calls/s, to plain typed calls", "read", "call", "0.4"],
] as const;

/** Measures sessions. */
export async function benchSessions(options: BenchOptions): Promise<Report> {
  await using stack = new AsyncDisposableStack();
  const ours = await startOurs(stack, new URL("./programs/sessions.ts", import.meta.url));
  const rows: Row[] = [];
  for (const [what, subject, baseline, target] of comparisons) {
    addRows(rows, { what, ...await compare(ours.client, subject, baseline, options), target });
  }
  addRows(rows, ...await hotKeysWithMiddleware(ours, options));
  for (const what of ["durable", "read", "transfer"]) {
    const load = { what, inFlight: 1, ms: options.seconds * 1000 };
    const { p50Us } = await ours.client.ask<Round>("load", load);
    addRows(rows, { what: `median ms with one caller: ${what}`, ours: p50Us / 1000 });
  }
  for (const [how, target] of [["kill -9", "1,000"], ["SIGSTOP", "3,000"]] as const) {
    const took = await failovers(ours, how, options.runs);
    for (const percent of [50, 99]) {
      const what = `ms from ${how} of a host until all keys answer, p${percent} of ${options.runs}`;
      addRows(rows, {
        what,
        ours: quantile(took, percent / 100),
        target: percent > 50 ? target : "",
      });
    }
  }
  addRows(rows, ...await largeStates(ours, options));
  return {
    bench: "sessions",
    what: "three hosts and a client on one machine and disk, 10,000 keys, 256 callers; rates are " +
      `medians of ${options.rounds} rounds of ${options.seconds} s, after one to warm up`,
    columns: ["what", "ours", "baseline", "times", "target"].map((key) => ({ key, title: key })),
    rows,
  };
}

/** A peer runs only during its own comparison, so that its background work slows no other. */
async function compare(
  client: Program,
  subject: string,
  baseline: string,
  options: BenchOptions,
): Promise<Row> {
  await using stack = new AsyncDisposableStack();
  const isPeer = baseline === "restate" || baseline === "redis" || baseline === "postgres";
  const other = isPeer ? await startPeer(stack, baseline, options) : client;
  const ms = options.seconds * 1000;
  const side = (program: Program | undefined, what: string) => async () =>
    (await program?.ask<Round>("load", { what, inFlight: 256, ms }))?.perSecond ?? NaN;
  const sides = { ours: side(client, subject), theirs: side(other, baseline) };
  await alternate(1, sides); // Warms up both.
  const { ours, theirs } = await alternate(options.rounds, sides);
  const beside = other && { baseline: median(theirs), times: ratioOfMedians(ours, theirs) };
  return { ours: median(ours), ...beside };
}

/** Both sides of each comparison pass through the hosts' middleware. */
async function hotKeysWithMiddleware(
  { client, voters }: Cluster,
  options: BenchOptions,
): Promise<Row[]> {
  await Promise.all(voters.map((it) => it.ask("addMiddleware")));
  const rows: Row[] = [];
  for (const [subject, handler] of [["hot", "synchronous"], ["hotAsync", "async"]]) {
    const what = `with middleware: one hot key, ${handler} handler, to random keys`;
    addRows(rows, { what, ...await compare(client, subject, "durable", options), target: "0.7" });
  }
  await Promise.all(voters.map((it) => it.ask("removeMiddleware")));
  return rows;
}

/** Starts a peer, or says why it is missing. */
export async function startPeer(
  stack: AsyncDisposableStack,
  name: "restate" | "redis" | "postgres",
  { install }: BenchOptions,
  settings: object = {},
): Promise<Program | undefined> {
  try {
    if (name === "redis") await need(["redis-server", "--version"], "apt-get install redis-server");
    if (name === "postgres" && postgresMissing !== undefined) {
      throw new PeerMissing(postgresMissing);
    }
    const command = await peerCommand(stack, `${name}.mjs`, install);
    const { path: folder } = stack.use(await tempFolder());
    const argument = JSON.stringify({ folder, ports: freePorts(10), ...settings });
    return stack.use(await Program.command([...command, argument]));
  } catch (error) {
    if (!(error instanceof PeerMissing)) throw error;
    console.error(`sessions: ${name} SKIPPED: ${error.message}`);
  }
}

/** The hosts fail in turn, so the Raft leader is among them. */
async function failovers(
  { client, voters, start }: Cluster,
  how: "kill -9" | "SIGSTOP",
  times: number,
): Promise<number[]> {
  const took: number[] = [];
  while (took.length < times) {
    const place = took.length % voters.length;
    await client.ask("touch");
    const sinceMs = performance.now();
    if (how === "kill -9") Deno.kill(voters[place].pid, "SIGKILL");
    else await voters[place].freeze();
    await client.ask("touch");
    took.push(performance.now() - sinceMs);
    // A host that is thawed again and again would count as flapping, and stay out.
    if (how === "SIGSTOP") Deno.kill(voters[place].pid, "SIGKILL");
    voters[place] = await start(place);
    await client.ask("settled");
  }
  return took;
}

/** The bytes are all that the hosts send, including acknowledgements and answers. */
async function largeStates({ client, voters }: Cluster, options: BenchOptions): Promise<Row[]> {
  await Promise.all(voters.map((it) => it.ask("hostLarge")));
  await client.ask("settled");
  const load = { what: "large", inFlight: 16, ms: options.seconds * 1000 };
  const sent = async () =>
    (await Promise.all(voters.map((it) => it.ask<number>("sent")))).reduce((a, b) => a + b);
  await client.ask("load", { ...load, inFlight: 256 }); // Creates the sessions.
  const before = await sent();
  const { calls, perSecond } = await client.ask<Round>("load", load);
  return [
    { what: "changes/s of one field in 100 KiB, by 16 callers", ours: perSecond },
    { what: "bytes sent for each", ours: (await sent() - before) / calls, target: "1,024" },
  ];
}

if (import.meta.main) {
  await runBenches([benchSessions], {
    takesMinutes: 5,
    defaults: { seconds: 2, rounds: 3, runs: 3 },
  });
}
