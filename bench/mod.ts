/**
 * Renews the figures of the README: `deno task bench`, or `deno task bench queues mixed` for some.
 *
 * Each benchmark runs as a process of its own, with its default options.
 */
import { fileURLToPath } from "node:url";

/** The benchmarks that the README quotes, by their files in bench/. */
const quoted: readonly string[] = [
  "comparison",
  "multihoming",
  "replication",
  "coordination",
  "session_keys",
  "mixed",
  "work_rates",
  "queues",
];

/** Returns true if the benchmark has succeeded. */
async function execute(name: string): Promise<boolean> {
  console.log(`\nbench/${name}.ts`);
  const file = fileURLToPath(new URL(`./${name}.ts`, import.meta.url));
  const args = ["run", "--allow-all", file];
  const { success } = await new Deno.Command(Deno.execPath(), { args }).spawn().status;
  return success;
}

if (import.meta.main) {
  const unknown = Deno.args.find((it) => !quoted.includes(it));
  if (unknown !== undefined) {
    console.error(`The README has no figure of "${unknown}". Choose from ${quoted.join(", ")}.`);
    Deno.exit(2);
  }
  console.log("Keep the machine idle meanwhile.");
  for (const name of Deno.args.length === 0 ? quoted : Deno.args) {
    if (!await execute(name)) Deno.exitCode = 1;
  }
}
