/**
 * Renews the figures of the README: `deno task bench`, or `deno task bench calls mixed` for some.
 *
 * Each benchmark runs as a process of its own, with the options that docs/measured.md quotes.
 */
import { fileURLToPath } from "node:url";

/** A benchmark that the README quotes. */
interface Run {
  /** Its file in bench/, without the extension. */
  readonly name: string;
  readonly options: string;
  /** How long it takes on two cores. */
  readonly minutes: number;
}

const runs: readonly Run[] = [
  { name: "calls", options: "--transports tcp,tls --seconds 2", minutes: 1 },
  { name: "coordination", options: "--seconds 1.5 --rounds 4 --runs 20", minutes: 3 },
  { name: "spores", options: "--members 10,100,1000,10000", minutes: 3 },
  { name: "replication", options: "--rounds 2", minutes: 3 },
  { name: "session_keys", options: "--seconds 0.9 --rounds 6", minutes: 3 },
  { name: "mixed", options: "--rounds 8 --seconds 2.4", minutes: 5 },
  { name: "work_rates", options: "--seconds 4 --rounds 4", minutes: 4 },
  { name: "queues", options: "--seconds 0.6 --rounds 3 --runs 1", minutes: 2 },
  { name: "conduit", options: "--seconds 2 --rounds 4", minutes: 2 },
];

function selectRuns(names: readonly string[]): readonly Run[] {
  if (names.length === 0) return runs;
  return names.map((name) => {
    const run = runs.find((it) => it.name === name);
    if (run !== undefined) return run;
    const known = runs.map((it) => it.name).join(", ");
    console.error(`The README has no figure of "${name}". Choose from ${known}.`);
    return Deno.exit(2);
  });
}

/** Returns true if the benchmark has succeeded. */
async function execute({ name, options, minutes }: Run): Promise<boolean> {
  console.log(`\nbench/${name}.ts ${options} (about ${minutes} min)`);
  const file = fileURLToPath(new URL(`./${name}.ts`, import.meta.url));
  const args = ["run", "--allow-all", file, ...options.split(" ")];
  const { success } = await new Deno.Command(Deno.execPath(), { args }).spawn().status;
  return success;
}

if (import.meta.main) {
  const selected = selectRuns(Deno.args);
  const minutes = selected.reduce((sum, it) => sum + it.minutes, 0);
  console.log(`This takes about ${minutes} minutes. Keep the machine idle meanwhile.`);
  for (const run of selected) {
    if (!await execute(run)) Deno.exitCode = 1;
  }
}
