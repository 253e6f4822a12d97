/**
 * Counts the work of each operation, so that slower code shows on any machine, however busy.
 *
 *     deno task costs [--only call,page] [--save]
 *
 * A worker makes each operation alone (×1) and in waves of 64 (×64), on three full nodes with mutual
 * TLS and real files. Each figure is for one operation, summed over all four nodes.
 *
 * The counts are compared with bench/costs/saved.json, and the exit code is 1 if the function calls
 * of a checked row have risen. `--save` renews that file instead.
 *
 * Two things make the counts repeat:
 * - The nodes' clock is stopped, so no ping, lease or sweep falls into a measurement. All work that
 *   timers start is therefore left out, such as merges.
 * - V8 optimizes nothing while it counts. Optimized code allocates less than the table shows.
 *
 * A figure is from the round with the fewest function calls. Its disk bytes may include a journal's
 * new segment. Reads find their records in memory.
 */
import { parseArgs } from "node:util";
import { compareCosts, type SavedCosts, savedFormOf } from "./costs/comparison.ts";
import { type Cost, countNames } from "./costs/cost.ts";
import { costNodes, type CostRow, costRows } from "./costs/rows.ts";
import { makeCluster } from "./lib/cluster.ts";
import { Program } from "./lib/program.ts";
import { renderReport } from "./lib/report.ts";

const savedUrl = new URL("./costs/saved.json", import.meta.url);

/** @throws for an unknown option or operation. */
function readOptions(): { readonly rows: readonly CostRow[]; readonly save: boolean } {
  const { values } = parseArgs({
    args: Deno.args,
    options: { only: { type: "string" }, save: { type: "boolean", default: false } },
  });
  const known: string[] = [...new Set(costRows.map((it) => it.operation))];
  const wanted = values.only?.split(",") ?? known;
  const unknown = wanted.find((it) => !known.includes(it));
  if (unknown !== undefined) {
    throw new Error(`--only: some of ${known.join(",")} expected, not "${unknown}"`);
  }
  return { rows: costRows.filter((it) => wanted.includes(it.operation)), save: values.save };
}

/** The nodes run in a child process, which is killed if it gives no answer for ten minutes. */
async function measure(rows: readonly CostRow[]): Promise<Map<CostRow, Cost>> {
  await using cluster = await makeCluster(costNodes);
  const url = new URL("./programs/costs.ts", import.meta.url);
  await using program = await Program.start(url, { stateDir: cluster.stateDir });
  const costs = new Map<CostRow, Cost>();
  for (const row of rows) costs.set(row, await program.ask<Cost>("measure", row));
  return costs;
}

function renderCosts(costs: ReadonlyMap<CostRow, Cost>, saved: SavedCosts): string {
  const rows = Array.from(costs, ([{ name, isChecked }, { counts }]) => ({
    "operation": name,
    "checked": isChecked ? "yes" : "no",
    "saved functions": saved[name]?.counts.functions,
    ...counts,
  }));
  const keys = ["operation", "checked", "saved functions", ...countNames];
  const columns = keys.map((key) => ({ key, title: key }));
  return renderReport({ bench: "costs", what: "the work of one operation", columns, rows });
}

/** Rows that were not measured keep their counts. */
async function save(costs: ReadonlyMap<CostRow, Cost>, saved: SavedCosts): Promise<void> {
  const entries = costRows.map((row) => {
    const cost = costs.get(row);
    return [row.name, cost === undefined ? saved[row.name] : savedFormOf(row, cost)];
  });
  await Deno.writeTextFile(savedUrl, `${JSON.stringify(Object.fromEntries(entries), null, 2)}\n`);
}

/** Returns the exit code. */
async function main(): Promise<number> {
  let options: ReturnType<typeof readOptions>;
  try {
    options = readOptions();
  } catch (error) {
    console.error((error as Error).message);
    return 2;
  }
  const saved: SavedCosts = JSON.parse(await Deno.readTextFile(savedUrl));
  const costs = await measure(options.rows);
  console.log(`${renderCosts(costs, saved)}\n`);
  if (options.save) {
    await save(costs, saved);
    return 0;
  }
  const { hasPassed, lines } = compareCosts(costs, saved);
  console.log(lines.join("\n"));
  return hasPassed ? 0 : 1;
}

if (import.meta.main) Deno.exitCode = await main();
