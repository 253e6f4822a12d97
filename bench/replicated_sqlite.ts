/**
 * One-row updates of examples/replicated_sqlite with 64 callers, beside the same service without a
 * region. The server, its backup and the caller are three processes, with mutual TLS.
 *
 *     deno run -A bench/replicated_sqlite.ts [--rounds 4] [--seconds 2] [--json]
 */
import { makeCluster } from "./lib/cluster.ts";
import type { BenchOptions } from "./lib/options.ts";
import { Program } from "./lib/program.ts";
import type { Report } from "./lib/report.ts";
import { alternate, median, ratioOfMedians } from "./lib/rounds.ts";
import { runBenches } from "./lib/run.ts";
import type { SqliteArgument } from "./programs/sqlite.ts";

const program = new URL("./programs/sqlite.ts", import.meta.url);

const cases = [
  { what: "unreplicated", rows: 16_000, tracking: undefined },
  { what: "replicated", rows: 16_000, tracking: "auto" },
  { what: "replicated, ten times the heap", rows: 160_000, tracking: "auto" },
  { what: "replicated, without dirty page tracking", rows: 16_000, tracking: "comparison" },
] as const;

/** What one turn has measured. */
interface Turn {
  readonly rate: number;
  readonly serverUs: number;
}

/** Starts and fills the cluster of a case. Returns a function that measures one turn. */
async function startCase(
  stack: AsyncDisposableStack,
  { rows, tracking }: (typeof cases)[number],
  seconds: number,
): Promise<() => Promise<Turn>> {
  const { stateDir } = stack.use(
    await makeCluster([
      { id: "server", type: "sclerotia" },
      { id: "backup", type: "sclerotia" },
      { id: "client", type: "hyphae" },
    ]),
  );
  const start = async (id: SqliteArgument["id"], ...seeds: string[]) => {
    const argument: SqliteArgument = { id, stateDir, seeds, tracking };
    return stack.use(await Program.start<string>(program, argument));
  };
  const server = await start("server");
  await start("backup", server.ready);
  const client = await start("client", server.ready);
  await client.ask("fill", rows);
  return async () => {
    await client.ask("update", seconds / 2); // Warms up after the other cases' turns.
    const beforeUs = await server.ask<number>("cpu");
    const rate = await client.ask<number>("update", seconds);
    const usedUs = await server.ask<number>("cpu") - beforeUs;
    return { rate, serverUs: usedUs / (rate * seconds) };
  };
}

/** Measures the cases in turns. */
export async function benchReplicatedSqlite({ rounds, seconds }: BenchOptions): Promise<Report> {
  await using stack = new AsyncDisposableStack();
  const sides: Record<string, () => Promise<Turn>> = {};
  for (const it of cases) sides[it.what] = await startCase(stack, it, seconds);
  await alternate(1, sides); // Warms up.
  const turns = await alternate(rounds, sides);
  const ratesOf = (what: string): number[] => turns[what].map((it) => it.rate);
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
    rows: cases.map(({ what, rows }) => ({
      what,
      rows,
      rate: median(ratesOf(what)),
      ratio: ratioOfMedians(ratesOf(what), ratesOf("unreplicated")),
      toReplicated: ratioOfMedians(ratesOf(what), ratesOf("replicated")),
      serverUs: median(turns[what].map((it) => it.serverUs)),
    })),
  };
}

if (import.meta.main) {
  await runBenches([benchReplicatedSqlite], {
    takesMinutes: 2,
    defaults: { rounds: 4, seconds: 2 },
  });
}
