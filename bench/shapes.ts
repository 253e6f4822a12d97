/**
 * The CPU time of calls with values of about 100 KB, beside JSON over `fetch`.
 *
 *     deno run -A bench/shapes.ts [--seconds 3] [--rounds 5] [--json]
 *
 * A server returns its input, and four calls are in flight. Both servers validate the input and the
 * output with the same schemas, and both processes of a side count. Only mycnet's link has TLS.
 */
import { freePorts } from "../tests/harness/ports.ts";
import { startOurs } from "./coordination.ts";
import { compareCpu, cpuColumns, type Side } from "./lib/cpu_ratio.ts";
import type { BenchOptions } from "./lib/options.ts";
import { Program } from "./lib/program.ts";
import { addRows } from "./lib/progress.ts";
import type { Report, Row } from "./lib/report.ts";
import { runBenches } from "./lib/run.ts";
import type { ShapeCalls } from "./programs/shapes.ts";

const program = new URL("./programs/shapes.ts", import.meta.url);
/** About how many such calls a pair of processes makes. */
const callsPerSecond = 250;

const titles: Record<ShapeCalls["name"], string> = {
  nested: "120 nested objects",
  refined: "the same, each with a refinement",
  english: "1,000 rows",
  french: "the same in French",
  russian: "the same in Russian",
  dated: "the same with a date",
  keyed: "the same by UUID",
  articles: "100 long texts that are not ASCII",
};

/** Measures both sides in turns. */
export async function benchShapes({ seconds, rounds }: BenchOptions): Promise<Report> {
  await using stack = new AsyncDisposableStack();
  const { client, voters } = await startOurs(stack, program, {}, 1);
  const [port] = freePorts(1);
  const httpServer = stack.use(await Program.start(program, { port, isServer: true }));
  const httpClient = stack.use(await Program.start(program, { port }));
  const count = Math.ceil(callsPerSecond * seconds / rounds);
  const rows: Row[] = [];
  for (const [name, title] of Object.entries(titles)) {
    const sideOf = (caller: Program, server: Program): Side => ({
      processes: [caller, server],
      work: () => caller.ask("call", { name, count }),
    });
    const sides = { ours: sideOf(client, voters[0]), theirs: sideOf(httpClient, httpServer) };
    addRows(rows, await compareCpu(title, count, rounds, sides));
  }
  const what = "CPU time of a call, in both processes";
  return { bench: "shapes", what, columns: cpuColumns("JSON over fetch"), rows };
}

if (import.meta.main) await runBenches([benchShapes], { takesMinutes: 1, defaults: { rounds: 5 } });
