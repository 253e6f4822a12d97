/**
 * A table's answers per second while its leader, one of three hosts, is killed or goes silent.
 *
 *     deno run -A bench/failover.ts [--json]
 *
 * 16 callers run workload B of mixed.ts with default settings. The table is the cluster's first,
 * so the first host leads all its shards. A failed call would end the run. SIGSTOP stands in for a
 * silent machine.
 */
import { setTimeout } from "node:timers/promises";
import { startOurs } from "./coordination.ts";
import type { Report } from "./lib/report.ts";
import { runBenches } from "./lib/run.ts";

const stepMs = 100;
const beforeMs = 2000;
const afterMs = 6000;

async function ratesAround(signal: Deno.Signal): Promise<number[]> {
  await using stack = new AsyncDisposableStack();
  const program = new URL("./programs/mixed_table.ts", import.meta.url);
  const { client, voters: [{ pid }] } = await startOurs(stack, program, { records: 5000 });
  await client.ask("fill");
  await client.ask("load", { what: "B", inFlight: 16, ms: 10_000 });
  const counting = client.ask<number[]>("timeline", {
    inFlight: 16,
    ms: beforeMs + afterMs,
    stepMs,
  });
  await setTimeout(beforeMs);
  Deno.kill(pid, signal);
  if (signal === "SIGSTOP") stack.defer(() => Deno.kill(pid, "SIGKILL"));
  return (await counting).map((count) => 1000 * count / stepMs);
}

/** Measures each fault once, in a cluster of its own. */
export async function benchFailover(): Promise<Report> {
  const killed = await ratesAround("SIGKILL");
  const silent = await ratesAround("SIGSTOP");
  return {
    bench: "failover",
    what: "answers per second, by the time since a host was lost",
    columns: ["seconds", "killed", "silent"].map((key) => ({ key, title: key })),
    rows: killed.map((_, at) => ({
      seconds: ((at + 0.5) * stepMs - beforeMs) / 1000,
      killed: killed[at],
      silent: silent[at],
    })),
  };
}

if (import.meta.main) await runBenches([benchFailover], { takesMinutes: 2 });
