/**
 * A node for tests that kill it. Its argument is its configuration file.
 *
 * A full node only stores jobs. A worker node runs them, and appends each start to `starts.log`,
 * which all workers share. A job's result is the line of the attempt that completed it.
 */
import { setTimeout as sleep } from "node:timers/promises";
import { z } from "zod";
import { createNode, defineQueue } from "../../../mod.ts";

/** A job's input is its position among the jobs of its key. */
export const steps = defineQueue("steps", {
  version: 1,
  input: z.int(),
  output: z.string(),
  attempts: 100,
  backoff: "50ms",
  keep: { count: 1_000_000 },
});

if (import.meta.main) {
  const node = await createNode({ config: Deno.args[0] });
  if (node.self.type === "rhizomorph") {
    node.work(steps, async (position, { key, attempt, signal }) => {
      const line = `${key} ${position} ${attempt}`;
      Deno.writeTextFileSync("starts.log", `${line}\n`, { append: true });
      console.log(JSON.stringify({ event: "job" }));
      await sleep(50, undefined, { signal });
      return line;
    }, { concurrency: 4 });
  }
  console.log(JSON.stringify({ event: "started" }));
  await Array.fromAsync(Deno.stdin.readable);
  Deno.exit();
}
