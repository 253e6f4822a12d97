/**
 * The memory of a session host, as the number of idle sessions grows.
 *
 *     deno run -A bench/session_memory.ts [--seconds 3] [--json]
 *
 * 256 callers create a third of a million sessions for each of `--seconds`, on three hosts that
 * each hold all of them. The figures are those of the largest host.
 */
import { startOurs } from "./coordination.ts";
import { delay } from "./lib/delay.ts";
import type { Memory } from "./lib/memory.ts";
import type { BenchOptions } from "./lib/options.ts";
import type { Report } from "./lib/report.ts";
import { runBenches } from "./lib/run.ts";

/** Measures the memory of session hosts. */
export async function benchSessionMemory({ seconds }: BenchOptions): Promise<Report> {
  await using stack = new AsyncDisposableStack();
  const program = new URL("./programs/sessions.ts", import.meta.url);
  const { client, voters } = await startOurs(stack, program);
  const most = Math.round(seconds * 1e6 / 3);
  const rows = [];
  for (const sessions of [Math.ceil(most / 10), most]) {
    await client.ask("fill", sessions);
    await delay(Math.min(10_000, sessions / 10)); // Lets the hosts write out what is buffered.
    const hosts = await Promise.all(voters.map((it) => it.ask<Memory>("memory")));
    const resident = Math.max(...hosts.map((it) => it.resident)) / 2 ** 20;
    rows.push({ sessions, resident, coldMs: await client.ask<number>("cold") });
  }
  return {
    bench: "session_memory",
    what: "the largest of three hosts that each hold all sessions",
    columns: [
      { key: "sessions", title: "idle sessions" },
      { key: "resident", title: "resident MiB" },
      { key: "coldMs", title: "ms to read a random key" },
    ],
    rows,
  };
}

if (import.meta.main) await runBenches([benchSessionMemory]);
