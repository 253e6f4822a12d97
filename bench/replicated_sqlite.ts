/**
 * One-row updates of examples/replicated_sqlite with 64 callers, beside the same service without a
 * region. The server, its backup and the caller are three processes, with mutual TLS.
 *
 *     deno run -A bench/replicated_sqlite.ts [--rounds 3] [--seconds 3] [--json]
 */
import { makeCluster } from "./lib/cluster.ts";
import type { BenchOptions } from "./lib/options.ts";
import { Program } from "./lib/program.ts";
import type { Report } from "./lib/report.ts";
import { median } from "./lib/rounds.ts";
import { runBenches } from "./lib/run.ts";
import type { SqliteArgument } from "./programs/sqlite.ts";

const program = new URL("./programs/sqlite.ts", import.meta.url);

const cases = [
  { what: "unreplicated", rows: 16_000, tracking: undefined },
  { what: "replicated", rows: 16_000, tracking: "auto" },
  { what: "replicated, ten times the heap", rows: 160_000, tracking: "auto" },
  { what: "replicated, without dirty page tracking", rows: 16_000, tracking: "comparison" },
] as const;

async function measure(
  { rows, tracking }: (typeof cases)[number],
  { rounds, seconds }: BenchOptions,
): Promise<{ rate: number; serverUs: number }> {
  await using cluster = await makeCluster([
    { id: "server", type: "sclerotia" },
    { id: "backup", type: "sclerotia" },
    { id: "client", type: "hyphae" },
  ]);
  const { stateDir } = cluster;
  const start = (id: SqliteArgument["id"], ...seeds: string[]) =>
    Program.start<string>(program, { id, stateDir, seeds, tracking } satisfies SqliteArgument);
  await using server = await start("server");
  await using _backup = await start("backup", server.ready);
  await using client = await start("client", server.ready);
  await client.ask("fill", rows);
  await client.ask("update", seconds); // Warms up.
  const rates: number[] = [];
  const costs: number[] = [];
  for (let round = 0; round < rounds; round++) {
    const beforeUs = await server.ask<number>("cpu");
    const rate = await client.ask<number>("update", seconds);
    rates.push(rate);
    costs.push((await server.ask<number>("cpu") - beforeUs) / (rate * seconds));
  }
  return { rate: median(rates), serverUs: median(costs) };
}

/** Measures the updates. */
export async function benchReplicatedSqlite(options: BenchOptions): Promise<Report> {
  const results: { what: string; rows: number; rate: number; serverUs: number }[] = [];
  for (const it of cases) results.push({ ...it, ...await measure(it, options) });
  return {
    bench: "replicated_sqlite",
    what: "one-row updates with 64 callers; medians",
    columns: [
      { key: "what", title: "case" },
      { key: "rows", title: "rows of 1 KiB" },
      { key: "rate", title: "updates/s" },
      { key: "ratio", title: "to unreplicated" },
      { key: "toReplicated", title: "to replicated" },
      { key: "serverUs", title: "server's CPU µs/update" },
    ],
    rows: results.map((it) => ({
      ...it,
      ratio: it.rate / results[0].rate,
      toReplicated: it.rate / results[1].rate,
    })),
  };
}

if (import.meta.main) await runBenches([benchReplicatedSqlite]);
