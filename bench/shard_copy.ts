/**
 * A new copy of a large shard: two hosts have it, and a third joins while 256 callers update it.
 *
 *     deno run -A bench/shard_copy.ts [--seconds 3] [--json]
 *
 * The shard has two thirds of a gigabyte for each of `--seconds`, in sessions of 8,000 bytes.
 */
import { mebibyte } from "../core/kit/byte_size.ts";
import { startOurs } from "./coordination.ts";
import type { Round } from "./lib/load.ts";
import type { BenchOptions } from "./lib/options.ts";
import type { Report } from "./lib/report.ts";
import { runBenches } from "./lib/run.ts";
import type { Layout } from "./programs/session_keys.ts";

const program = new URL("./programs/session_keys.ts", import.meta.url);
const layout: Layout = { shards: 1, stateBytes: 8000 };
const fillStep = 10_000;

/** Measures the copy of a large shard. */
export async function benchShardCopy(options: BenchOptions): Promise<Report> {
  await using stack = new AsyncDisposableStack();
  const { client, voters } = await startOurs(stack, program);
  const bytes = options.seconds * 2e9 / 3;
  const sessions = Math.ceil(bytes / layout.stateBytes);
  const update = async (): Promise<Round> => {
    const [round] = await client.ask<Round[]>("loads", [{ what: "any", inFlight: 256, ms: 5000 }]);
    return round;
  };
  await Promise.all(voters.slice(0, 2).map((it) => it.ask("host", layout)));
  await client.ask("use", layout);
  for (let filled = 0; filled < sessions; filled += fillStep) {
    await client.ask("fill", Math.min(sessions, filled + fillStep));
  }
  const before = await update();
  const sinceMs = performance.now();
  await voters[2].ask("host", layout);
  let calls = 0;
  while (await client.ask<number>("copies") < 3) calls += (await update()).calls;
  const seconds = (performance.now() - sinceMs) / 1000;
  const peaks = await Promise.all(voters.map((it) => it.ask<number>("peak")));
  return {
    bench: "shard copy",
    what: `a shard of ${(bytes / 1e9).toFixed(1)} GB on one machine and disk; one run`,
    columns: ["what", "ours"].map((key) => ({ key, title: key })),
    rows: [
      { what: "s until the new copy is in sync", ours: seconds },
      { what: "updates/s before", ours: before.perSecond },
      { what: "updates/s meanwhile", ours: calls / seconds },
      { what: "peak MiB of a host", ours: Math.max(...peaks) / mebibyte },
    ],
  };
}

if (import.meta.main) await runBenches([benchShardCopy], { takesMinutes: 4 });
