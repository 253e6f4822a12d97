/** The nodes of bench/costs.ts and their load, in one process. */
import { startNodes, untilSettled } from "../costs/cluster.ts";
import type { Cost } from "../costs/cost.ts";
import { startMeter } from "../costs/meter.ts";
import { startApplication } from "../costs/operations.ts";
import type { CostRow } from "../costs/rows.ts";
import { SteppedClock } from "../costs/stepped_clock.ts";
import { delay } from "../lib/delay.ts";
import { programArgument, serveCommands } from "../lib/program.ts";

const rounds = 3;
/** How long a round waits for the acknowledgements that follow its last answer, in ms. */
const trailingMs = 30;

const { stateDir } = programArgument<{ stateDir: string }>();
const clock = new SteppedClock();
const nodes = await startNodes(stateDir, clock);
const operations = await startApplication(nodes.slice(0, -1), nodes.at(-1)!);
/** Starts so high that all numbers are encoded alike. */
let serial = 100_000;

/** Makes each operation once, so that its links, routes and shards exist. */
async function tryOperations(): Promise<void> {
  for (const operation of Object.values(operations)) await operation(serial++);
}

async function runRound({ operation, callers, waves }: CostRow): Promise<void> {
  for (let wave = 0; wave < waves; wave++) {
    await Promise.all(Array.from({ length: callers }, () => operations[operation](serial++)));
  }
  await delay(trailingMs);
}

/** Returns the round with the fewest function calls, in which caches were warm. */
async function measure(row: CostRow): Promise<Cost> {
  const costs: Cost[] = [];
  for (let round = 0; round < rounds; round++) {
    costs.push(await meter(row.callers * row.waves, () => runRound(row)));
  }
  return costs.reduce((least, it) => it.counts.functions < least.counts.functions ? it : least);
}

await tryOperations();
await untilSettled(nodes[0], clock);
// A stopped cluster cannot heal, so it stops at a moment at which everything works.
await tryOperations();
clock.stop();
const meter = await startMeter(nodes);
await serveCommands(null, { measure: (row) => measure(row as CostRow) });
Deno.exit();
