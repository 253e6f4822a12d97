/**
 * What a default client node costs until its first call is answered, beside the previous release.
 *
 *     deno run -A bench/client_start.ts [--starts 10] [--json]
 *
 * Each release runs from its sources, and bundled as in the npm package. Module caches are warm.
 * Memory is the resident size at the answer, less that of an empty program. The floor is what Deno
 * and the libraries cost, beside the previous release's whole start from sources.
 *
 * "Lazy imports" runs both with `--unstable-lazy-dynamic-imports`. Without it, Deno reads and keeps
 * every source that the program could import.
 */
import { pathToFileURL } from "node:url";
import { mebibyte } from "../core/kit/byte_size.ts";
import { rootPath, startDeno, tempFolder } from "../tests/harness/processes.ts";
import { previousRelease, unpackInto } from "../tests/upgrade/releases.ts";
import { makeCluster } from "./lib/cluster.ts";
import type { BenchOptions } from "./lib/options.ts";
import { Program } from "./lib/program.ts";
import type { Report } from "./lib/report.ts";
import { alternate, median, medianRatio } from "./lib/rounds.ts";
import { runBenches } from "./lib/run.ts";

const programPath = "bench/programs/first_call.ts";
const floorPath = "bench/programs/start_floor.ts";

interface Ready {
  readonly address: string;
  readonly rss: number;
  readonly modules: readonly string[];
}

/** A client program, and the checkout whose configuration it runs with. */
interface Client {
  readonly root: string;
  readonly path: string;
  readonly flags?: readonly string[];
}

async function runDeno(args: readonly string[], cwd: string): Promise<string> {
  await using child = startDeno(args, { cwd });
  if (!(await child.ended()).success) throw new Error(child.stderr.join("\n"));
  return child.stdout.join("\n");
}

async function bundled({ root, path }: Client, folder: string): Promise<Client> {
  const external = ["--external=zod", "--external=@opentelemetry/api"];
  await runDeno(["bundle", "--code-splitting", ...external, "--outdir", folder, path], root);
  return { root, path: `${folder}/first_call.js` };
}

async function run(
  { root, path, flags: extra = [] }: Client,
  argument: object,
): Promise<Ready & { ms: number }> {
  const sinceMs = performance.now();
  const flags = ["--config", `${root}deno.json`, ...extra];
  await using client = await Program.start<Ready>(pathToFileURL(path), argument, flags);
  return { ...client.ready, ms: performance.now() - sinceMs };
}

/** Returns the number of source lines that a client has loaded at its first answer. */
export async function loadedLines(client: Client, argument: object): Promise<number> {
  const { modules } = await run(client, { ...argument, listsModules: true });
  return modules.filter((it) => it.startsWith(pathToFileURL(client.root).href))
    .reduce((sum, it) => sum + Deno.readTextFileSync(new URL(it)).split("\n").length, 0);
}

function row(what: string, ours: number[], before: number[]): Report["rows"][number] {
  return { what, ours: median(ours), before: median(before), times: medianRatio(ours, before) };
}

/** Measures a client's start. */
export async function benchClientStart({ starts }: BenchOptions): Promise<Report> {
  await using folder = await tempFolder();
  await using cluster = await makeCluster([
    { id: "server", type: "sclerotia" },
    { id: "client", type: "hyphae" },
  ]);
  const previousRoot = `${folder.path}/previous/`;
  const ours = { root: rootPath, path: rootPath + programPath };
  const before = { root: previousRoot, path: previousRoot + programPath };
  await unpackInto(before.root, previousRelease);
  await Deno.copyFile(ours.path, before.path);
  const { stateDir } = cluster;
  // The older server keeps the cluster in a format that both clients know.
  await using server = await Program.start<Ready>(pathToFileURL(before.path), { stateDir });
  const argument = { stateDir, seed: server.ready.address };
  const emptyRss = Number(
    await runDeno(["eval", "console.log(`${Deno.memoryUsage().rss}`)"], rootPath),
  );
  const addedMiB = (it: Ready): number => (it.rss - emptyRss) / mebibyte;
  const rows = [
    row("source lines loaded", [await loadedLines(ours, argument)], [
      await loadedLines(before, argument),
    ]),
  ];
  const forms = {
    "from sources": [ours, before],
    "bundled": [await bundled(ours, `${folder.path}/a`), await bundled(before, `${folder.path}/b`)],
    "both with lazy dynamic imports": [ours, before].map((it) => ({
      ...it,
      flags: ["--unstable-lazy-dynamic-imports"],
    })),
    "floor: no mycnet code runs": [{ ...ours, path: rootPath + floorPath }, before],
  };
  for (const [form, [a, b]] of Object.entries(forms)) {
    const sides = { ours: () => run(a, argument), before: () => run(b, argument) };
    await alternate(1, sides);
    const all = await alternate(starts, sides);
    rows.push(
      row(`ms, ${form}`, all.ours.map((it) => it.ms), all.before.map((it) => it.ms)),
      row(`MiB, ${form}`, all.ours.map(addedMiB), all.before.map(addedMiB)),
    );
  }
  return {
    bench: "client_start",
    what: `a client until its first answer, beside release ${previousRelease}; ${starts} starts`,
    columns: ["what", "ours", "before", "times"].map((key) => ({ key, title: key })),
    rows,
  };
}

if (import.meta.main) await runBenches([benchClientStart]);
