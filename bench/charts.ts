/**
 * Draws the charts of docs/measured.md from the output of benchmarks.
 *
 *     deno run -A bench/mixed.ts --json | deno run -A bench/charts.ts
 *     deno run -A bench/failover.ts --json | deno run -A bench/charts.ts
 *     deno fmt docs/images
 */
import { lineChart, type Point, ticksUpTo } from "./lib/line_chart.ts";
import type { Report } from "./lib/report.ts";

function latencyChart({ rows }: Report): string {
  const lineOf = (side: string): Point[] =>
    rows.filter((it) => it.workload === "B")
      .map((it) => ({ x: Number(it[side]), y: Number(it[`${side} ms`]), label: `${it.callers}` }));
  const lines = {
    "mycnet, from a client": lineOf("client"),
    "mycnet, in a host": lineOf("host"),
    "PostgreSQL": lineOf("PostgreSQL"),
  };
  const most = Math.max(...Object.values(lines).flat().map((it) => it.x));
  return lineChart(
    { title: "operations per second, 95% reads; the numbers are callers", ticks: ticksUpTo(most) },
    {
      title: "median latency (ms)",
      ticks: [0.001, 0.01, 0.1, 1, 10, 100],
      isLogarithmic: true,
    },
    lines,
  );
}

function failoverChart({ rows }: Report): string {
  const lineOf = (fault: string): Point[] =>
    rows.map((it) => ({ x: Number(it.seconds), y: Number(it[fault]) }));
  const lines = { "a host is killed": lineOf("killed"), "a host goes silent": lineOf("silent") };
  const most = Math.max(...Object.values(lines).flat().map((it) => it.y));
  return lineChart(
    { title: "seconds since the fault", ticks: [-2, -1, 0, 1, 2, 3, 4, 5, 6] },
    { title: "answers per second", ticks: ticksUpTo(most) },
    lines,
  );
}

const charts = new Map([["mixed", latencyChart], ["failover", failoverChart]]);
const { reports }: { reports: Report[] } = await new Response(Deno.stdin.readable).json();
for (const report of reports) {
  const draw = charts.get(report.bench);
  if (draw === undefined) throw new Error(`the benchmark "${report.bench}" has no chart`);
  await Deno.writeTextFile(
    new URL(`../docs/images/${report.bench}.svg`, import.meta.url),
    draw(report),
  );
}
