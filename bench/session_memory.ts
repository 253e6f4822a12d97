/**
 * The memory of a session host, as the number of idle sessions grows.
 *
 *     deno run -A bench/session_memory.ts [--seconds 3] [--json]
 *
 * 256 callers create a third of a million sessions for each of `--seconds`, on three hosts that
 * each hold all of them. The figures are those of the largest host. V8 shrinks its heap only once
 * a process has been idle for about half a minute, so memory is read both before and after that.
 */
import { startOurs } from "./coordination.ts";
import { delay } from "./lib/delay.ts";
import type { BenchOptions } from "./lib/options.ts";
import { addRows } from "./lib/progress.ts";
import type { Report, Row } from "./lib/report.ts";
import { runBenches } from "./lib/run.ts";

/** Measures the memory of session hosts. */
export async function benchSessionMemory({ seconds }: BenchOptions): Promise<Report> {
  await using stack = new AsyncDisposableStack();
  const program = new URL("./programs/sessions.ts", import.meta.url);
  const { client, voters } = await startOurs(stack, program);
  const most = Math.round(seconds * 1e6 / 3);
  const largest = async (command: string) =>
    Math.max(...await Promise.all(voters.map((it) => it.ask<number>(command)))) / 2 ** 20;
  const rows: Row[] = [];
  let filled = 0;
  for (const sessions of [Math.ceil(most / 10), most]) {
    // In steps, so that a slow machine answers each in time.
    while (filled < sessions) {
      await client.ask("fill", filled = Math.min(sessions, filled + 100_000));
    }
    await delay(Math.min(10_000, sessions / 10));
    const soon = await largest("resident");
    await delay(Math.min(50_000, sessions / 2));
    const [idle, peak] = [await largest("resident"), await largest("peak")];
    addRows(rows, { sessions, peak, soon, idle, coldMs: await client.ask<number>("cold") });
  }
  return {
    bench: "session_memory",
    what: "the largest of three hosts that each hold all sessions",
    columns: [
      { key: "sessions", title: "idle sessions" },
      { key: "peak", title: "peak resident MiB" },
      { key: "soon", title: "10 s later" },
      { key: "idle", title: "60 s later" },
      { key: "coldMs", title: "ms to read a random key" },
    ],
    rows,
  };
}

if (import.meta.main) await runBenches([benchSessionMemory], { takesMinutes: 5 });
