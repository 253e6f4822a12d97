/**
 * Failure detection within 5 s among 100 members, and its false positives beside the default's.
 *
 *     deno run -A bench/fast_detection.ts [--crashes 2000] [--slow 16] [--runs 10]
 *
 * SWIM alone, in virtual time. Detection and traffic are those of a healthy cluster with one crash.
 * The load is that of lib/slow_members.ts, and is the same for both settings.
 */
import { type SwimConfig, swimPresets } from "@mycnet/protocols/swim";
import { swimConfig } from "../plugins/cluster/membership/swim/config.ts";
import { machineConfig } from "../plugins/cluster/membership/swim/machine_config.ts";
import { CrashRun, fastDetection } from "./lib/detection.ts";
import type { BenchOptions } from "./lib/options.ts";
import type { Report } from "./lib/report.ts";
import { median, quantile } from "./lib/rounds.ts";
import { runBenches } from "./lib/run.ts";
import { members, runMs, runSlow } from "./lib/slow_members.ts";

/** Compares the two settings. */
export function benchFastDetection(options: BenchOptions): Promise<Report> {
  const usual = measure(swimPresets.default, options);
  const fast = measure(machineConfig(swimConfig.parse(fastDetection)), options);
  return Promise.resolve({
    bench: "fast_detection",
    what: `${members} members; fast is ${JSON.stringify(fastDetection)}; ${options.crashes} ` +
      `crashes, and ${options.runs * runMs / 60_000} minutes for each number of slow members`,
    columns: ["what", "default", "fast"].map((key) => ({ key, title: key })),
    rows: Object.keys(usual).map((what) => ({ what, default: usual[what], fast: fast[what] })),
  });
}

function measure(config: SwimConfig, options: BenchOptions): Record<string, number> {
  const crashes = Array.from({ length: options.crashes }, (_, at) => {
    const run = new CrashRun(members, at + 1, 2000, config);
    run.finish();
    return run.findings();
  });
  const seconds = crashes.map(({ stories: [it] }) => (it.deadMs + it.allBuriedMs) / 1000);
  const results: Record<string, number> = {
    "s until all know, median": median(seconds),
    "s until all know, p99": quantile(seconds, 0.99),
    "% known to all within 5 s": 100 * seconds.filter((it) => it <= 5).length / seconds.length,
    "idle B/member/s": median(crashes.map((it) => it.quiet.bytes)),
  };
  for (const slow of options.slow) {
    const runs = Array.from({ length: options.runs }, (_, at) => runSlow(slow, config, at + 1));
    const hourly = (key: "victims" | "slowDeaths"): number =>
      runs.reduce((sum, it) => sum + it[key], 0) * 3_600_000 / (runs.length * runMs);
    const deadMs = runs.flatMap((it) => it.crashes).map((it) => it.deadMs ?? Infinity);
    results[`${slow} slow: healthy members declared dead per hour`] = hourly("victims");
    results[`${slow} slow: slow members declared dead per hour`] = hourly("slowDeaths");
    results[`${slow} slow: s from a crash to the verdict, median`] = median(deadMs) / 1000;
  }
  return results;
}

if (import.meta.main) {
  await runBenches([benchFastDetection], { takesMinutes: 2, defaults: { slow: [16] } });
}
