/**
 * What callers feel of one server among ten that is slow or broken, by balancer.
 *
 *     deno run -A bench/balancing.ts [--seconds 3] [--peers moleculer] [--no-install] [--json]
 *
 * Real nodes run in virtual time, so that nothing else on the machine counts. A
 * server does one thing at a time, for 10 ms; calls come at random, as many as keep nine servers
 * busy for 60 % of the time, ten virtual seconds for each second. Then a tenth is there as well,
 * and takes ten times as long, or fails at once: by a bug, or with a declared error, which opens no
 * circuit breaker. Moleculer's strategies have the same to do in virtual time, but for the last.
 */
import { z } from "zod";
import { defineService, serviceError } from "../mod.ts";
import { simulate, simulatedNode, type Simulation } from "../simulation.ts";
import type { BenchOptions } from "./lib/options.ts";
import { PeerMissing, runPeer } from "./lib/comparison.ts";
import { addRows } from "./lib/progress.ts";
import type { Report } from "./lib/report.ts";
import { quantile } from "./lib/rounds.ts";
import { runBenches } from "./lib/run.ts";

const serviceMs = 10;
const busy = 0.6;
const servers = 9;
const balancers = ["adaptive", "least_connections", "round_robin"] as const;
const declines = "fails at once, declared";
const tenths = ["not there", "ten times as slow", "fails at once", declines] as const;

const work = defineService("work", {
  version: 1,
  methods: { run: { input: z.undefined(), output: z.undefined() } },
  errors: { databaseDown: z.object({}) },
});

/** What callers felt. */
interface Felt {
  /** How long calls took, failed ones included, in ms. */
  readonly took: readonly number[];
  /** How many of them went to the tenth server. */
  readonly toTenth: number;
}

async function feel(
  sim: Simulation,
  balance: string,
  tenth: typeof tenths[number],
  ms: number,
): Promise<Felt> {
  const names = Array.from(
    { length: tenth === "not there" ? servers : servers + 1 },
    (_, at) => `s${at}`,
  );
  const plugins = {
    static: { seeds: names.map((it) => `${it}:7000`) },
    [balance]: {},
    services: { balancer: balance },
  };
  const start = simulatedNode({ plugins });
  let toTenth = 0;
  for (const [at, name] of names.entries()) {
    const bad = at === servers;
    await sim.node(name, async (host, context) => {
      const node = await start(host, context);
      let turn = Promise.resolve();
      node.serve(work, {
        async run() {
          if (bad) toTenth++;
          if (bad && tenth === "fails at once") throw new Error("broken");
          if (bad && tenth === declines) throw serviceError(work, "databaseDown", {});
          const takesMs = bad ? 10 * serviceMs : serviceMs;
          await (turn = turn.then(() => host.sleep(takesMs)));
        },
      });
      return node;
    });
  }
  const { value: client } = await sim.node("client", start);
  const { run } = client.client(work, { timeout: "3s" });
  await sim.run(2000);
  const took: number[] = [];
  const calls: Promise<void>[] = [];
  const everyMs = serviceMs / (servers * busy);
  const trickle = async (ms: number) => {
    for (const endMs = sim.now + ms; sim.now < endMs;) {
      await sim.run(-everyMs * Math.log(1 - sim.random.float()));
      const sentMs = sim.now;
      const done = () => void took.push(sim.now - sentMs);
      calls.push(run().then(done, done));
    }
    await Promise.all(calls.splice(0));
  };
  await trickle(2000);
  took.length = toTenth = 0;
  await trickle(ms);
  return { took, toTenth };
}

/** The rows of one balancer. */
async function compared(
  balancer: string,
  feel: (tenth: typeof tenths[number]) => Promise<Felt>,
  cases: readonly typeof tenths[number][] = tenths,
): Promise<Report["rows"]> {
  const rows: Report["rows"][number][] = [];
  let without = NaN;
  for (const tenth of cases) {
    const { took, toTenth } = await feel(tenth);
    const p99 = quantile(took, 0.99);
    const isThere = tenth !== "not there";
    if (!isThere) without = p99;
    addRows(rows, {
      balancer,
      tenth,
      p50: Number(quantile(took, 0.5).toFixed(1)),
      p99: Number(p99.toFixed(1)),
      times: Number((p99 / without).toFixed(2)),
      share: isThere ? Number((100 * toTenth / took.length).toFixed(2)) : undefined,
    });
  }
  return rows;
}

async function theirs(ms: number, install: boolean): Promise<Report["rows"]> {
  const rows: Report["rows"][number][] = [];
  try {
    for (const strategy of ["RoundRobin", "CpuUsage", "Latency"]) {
      const run = async (tenth: string) => {
        const argument = { strategy, tenth, servers, serviceMs, busy, ms };
        return await runPeer("moleculer_balancing.mjs", argument, install) as Felt;
      };
      const cases = tenths.filter((it) => it !== declines);
      addRows(rows, ...await compared(`Moleculer 0.15, ${strategy}`, run, cases));
    }
  } catch (error) {
    if (!(error instanceof PeerMissing)) throw error;
    console.error(`balancing: Moleculer SKIPPED: ${error.message}`);
    addRows(rows, { balancer: "Moleculer 0.15", tenth: `skipped: ${error.message}` });
  }
  return rows;
}

/** Measures calls beside a bad server. */
export async function benchBalancing(
  { seconds, peers, install }: BenchOptions,
): Promise<Report> {
  const rows: Report["rows"][number][] = [];
  const ms = seconds * 10_000;
  for (const balance of balancers) {
    const run = async (tenth: typeof tenths[number]) => {
      let felt: Felt = { took: [], toTenth: 0 };
      await simulate({ seed: 1 }, async (sim) => {
        felt = await feel(sim, balance, tenth, ms);
      });
      return felt;
    };
    addRows(rows, ...await compared(balance, run));
  }
  if (peers.includes("moleculer")) addRows(rows, ...await theirs(ms, install));
  return {
    bench: "balancing",
    what:
      "calls of 10 ms to nine servers that are busy for 60 % of the time, and a tenth (targets: " +
      "p99 at most 1.2 times that without it, under 2 % of the calls to one that fails, " +
      "and at most its share if the error is declared)",
    columns: [
      { key: "balancer", title: "balancer" },
      { key: "tenth", title: "the tenth server" },
      { key: "p50", title: "p50 ms" },
      { key: "p99", title: "p99 ms" },
      { key: "times", title: "of that without it" },
      { key: "share", title: "% of calls to it" },
    ],
    rows,
  };
}

if (import.meta.main) await runBenches([benchBalancing], { takesMinutes: 2 });
