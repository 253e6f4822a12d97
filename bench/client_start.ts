/**
 * What a node costs until its first call is answered, beside the previous release: a default client,
 * a default worker, and a worker with the configuration of examples/minimal_node.
 *
 *     deno run -A bench/client_start.ts [--starts 10] [--json]
 *
 * Each release runs from its sources, and bundled as in the npm package. Module caches are warm.
 * Memory is the resident size at the answer, less that of an empty program.
 */
import { pathToFileURL } from "node:url";
import { mebibyte } from "../core/kit/byte_size.ts";
import { nameServer } from "../examples/minimal_node/name_server.ts";
import { rootPath, startDeno, tempFolder } from "../tests/harness/processes.ts";
import { previousRelease, unpackInto } from "../tests/upgrade/releases.ts";
import { makeCluster } from "./lib/cluster.ts";
import type { BenchOptions } from "./lib/options.ts";
import { Program } from "./lib/program.ts";
import { addRows } from "./lib/progress.ts";
import type { Report } from "./lib/report.ts";
import { alternate, median, ratioOfMedians } from "./lib/rounds.ts";
import { runBenches } from "./lib/run.ts";

const programPath = "bench/programs/first_call.ts";

interface Ready {
  readonly address: string;
  readonly rss: number;
}

/** A client program, and the checkout whose configuration it runs with. */
interface Client {
  readonly root: string;
  readonly path: string;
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
  { root, path }: Client,
  argument: object,
): Promise<Ready & { ms: number }> {
  const sinceMs = performance.now();
  const flags = ["--config", `${root}deno.json`];
  await using client = await Program.start<Ready>(pathToFileURL(path), argument, flags);
  return { ...client.ready, ms: performance.now() - sinceMs };
}

function row(what: string, ours: number[], before: number[]): Report["rows"][number] {
  return { what, ours: median(ours), before: median(before), times: ratioOfMedians(ours, before) };
}

/** Measures a client's start. */
export async function benchClientStart({ starts }: BenchOptions): Promise<Report> {
  await using folder = await tempFolder();
  await using cluster = await makeCluster([
    { id: "server", type: "sclerotia" },
    { id: "client", type: "hyphae" },
    { id: "worker", type: "rhizomorph" },
  ]);
  const previousRoot = `${folder.path}/previous/`;
  const ours = { root: rootPath, path: rootPath + programPath };
  const before = { root: previousRoot, path: previousRoot + programPath };
  await unpackInto(before.root, previousRelease);
  await Deno.copyFile(ours.path, before.path);
  const { stateDir } = cluster;
  // The older server keeps the cluster in a format that both clients know.
  await using server = await Program.start<Ready>(pathToFileURL(before.path), { stateDir });
  using dns = await nameServer();
  const argument = { stateDir, seed: server.ready.address, nameServer: dns.address };
  const emptyRss = Number(
    await runDeno(["eval", "console.log(`${Deno.memoryUsage().rss}`)"], rootPath),
  );
  const addedMiB = (it: Ready): number => (it.rss - emptyRss) / mebibyte;
  const rows: Report["rows"][number][] = [];
  const forms = {
    "from sources": [ours, before],
    "bundled": [await bundled(ours, `${folder.path}/a`), await bundled(before, `${folder.path}/b`)],
  };
  for (const [form, [a, b]] of Object.entries(forms)) {
    const sides = {
      client: () => run(a, argument),
      clientBefore: () => run(b, argument),
      worker: () => run(a, { ...argument, worker: "default" }),
      minimal: () => run(a, { ...argument, worker: "minimal" }),
      workerBefore: () => run(b, { ...argument, worker: "default" }),
    };
    await alternate(1, sides);
    const all = await alternate(starts, sides);
    const pairs = {
      "client": [all.client, all.clientBefore],
      "default worker": [all.worker, all.workerBefore],
      "minimal worker": [all.minimal, all.workerBefore],
    };
    for (const [node, [now, then]] of Object.entries(pairs)) {
      addRows(
        rows,
        row(`${node}, ${form}: ms`, now.map((it) => it.ms), then.map((it) => it.ms)),
        row(`${node}, ${form}: MiB`, now.map(addedMiB), then.map(addedMiB)),
      );
    }
  }
  return {
    bench: "client_start",
    what: `a node until its first answer, beside release ${previousRelease}; ${starts} starts`,
    columns: ["what", "ours", "before", "times"].map((key) => ({ key, title: key })),
    rows,
  };
}

if (import.meta.main) await runBenches([benchClientStart], { takesMinutes: 3 });
