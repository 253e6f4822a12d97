/**
 * Compares the latency of `mycnet.learned` with that of `adaptive`.
 *
 *     deno run -A bench/learned.ts [--seconds 1] [--json]
 *
 * Whole nodes run in virtual time. Each second stands for 2,000 measured calls, after as many to
 * warm up. balanced_calls.ts measures the CPU time.
 */
import {
  differing,
  runWorkload,
  uniform,
} from "../tests/simulation/services/balancer_workloads.ts";
import type { BenchOptions } from "./lib/options.ts";
import { addRows } from "./lib/progress.ts";
import type { Report } from "./lib/report.ts";
import { runBenches } from "./lib/run.ts";

/** Runs every workload with both balancers. */
export async function benchLearned({ seconds }: BenchOptions): Promise<Report> {
  const calls = Math.ceil(2000 * seconds);
  const rows: Report["rows"][number][] = [];
  for (const [name, workload] of Object.entries({ ...differing, ...uniform })) {
    const adaptive = await runWorkload(workload, "adaptive", calls);
    const learned = await runWorkload(workload, "mycnet.learned", calls);
    const both = [adaptive, learned];
    addRows(rows, {
      servers: name,
      p50: both.map((it) => it.p50.toFixed(1)).join(" / "),
      p99: both.map((it) => it.p99.toFixed(1)).join(" / "),
      ratio: Number((learned.p99 / adaptive.p99).toFixed(2)),
      failed: both.map((it) => (100 * it.failed).toFixed(2)).join(" / "),
    });
  }
  return {
    bench: "learned",
    what: `adaptive / mycnet.learned, ${calls} calls each (targets: a p99 ratio of at most 0.7 ` +
      "where servers differ by method or by size, and 1.1 elsewhere)",
    columns: [
      { key: "servers", title: "servers" },
      { key: "p50", title: "p50 ms" },
      { key: "p99", title: "p99 ms" },
      { key: "ratio", title: "p99 ratio" },
      { key: "failed", title: "% failed" },
    ],
    rows,
  };
}

if (import.meta.main) {
  await runBenches([benchLearned], { takesMinutes: 2, defaults: { seconds: 1 } });
}
