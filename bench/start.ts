/**
 * From the start of a process to a node that is ready, beside a process that
 * has nothing to do.
 *
 *     deno run -A bench/start.ts [--starts 5] [--json]
 *
 * The clock runs from just before the process is started until its first line
 * is read. `mycnet node` is the command line with a configuration file;
 * `createNode` is a program that makes the same node. Both are the node as users
 * run it: tls, admin, gateway, and membership by gossip. Module caches are warm:
 * one start of each goes before. The other rows say where the time goes: two are
 * what passes before any line of the runtime has run, and a bundle is what is
 * left without modules.
 *
 * Run by itself, it first measures the installed command (./installed.ts).
 */
import { join } from "node:path";
import type { RunningPlugin } from "../mod.ts";
import {
  nodeArguments,
  rootPath,
  startDeno,
  taskPermissions,
  tempFolder,
  unstableFlags,
} from "../tests/harness/processes.ts";
import { benchInstalled } from "./installed.ts";
import { makeCluster } from "./lib/cluster.ts";
import type { BenchNode } from "./lib/nodes.ts";
import type { BenchOptions } from "./lib/options.ts";
import { Program } from "./lib/program.ts";
import type { Report } from "./lib/report.ts";
import { alternate, median, ratioOfMedians } from "./lib/rounds.ts";
import { runBenches } from "./lib/run.ts";

/** What is started, by the names of the columns. */
const subjects = {
  empty: "an empty program",
  libraries: "with the libraries imported",
  sources: "and the sources read, not run",
  library: "createNode in a program",
  command: "mycnet node",
  bundle: "mycnet node, bundled",
} as const;

/** How long one start took, and how much of that its plugins did, where it tells. */
interface Start {
  readonly ms: number;
  readonly setupMs?: number;
}

/** Measures starts. */
export async function benchStart({ starts }: BenchOptions): Promise<Report> {
  await using cluster = await makeCluster([{ id: "server", type: "sclerotia" }]);
  const { stateDir } = cluster;
  const config = join(stateDir, "bench.json");
  const local = "127.0.0.1:0";
  await Deno.writeTextFile(
    config,
    JSON.stringify({
      mycnet: {
        node: { id: "server", cluster: "bench", stateDir, bindAddress: local },
        plugins: { admin: { bindAddress: local } },
      },
    }),
  );
  const node: BenchNode = {
    id: "server",
    type: "sclerotia",
    transport: "tls",
    stateDir,
    admin: true,
    gossip: true,
  };
  const bundle = join(stateDir, "mycnet.js");
  await runDeno(["bundle", "--platform", "deno", "--minify", "--output", bundle, "mod.ts"]);
  const sides = {
    empty: () => startProgram("empty"),
    libraries: () => startProgram("libraries"),
    sources: () => startProgram("sources"),
    library: () => startProgram("node", node),
    command: () => startNode(`${rootPath}mod.ts`, config),
    bundle: () => startNode(bundle, config),
  };
  await alternate(1, sides);
  const results = await alternate(starts, sides);
  const empty = results.empty.map((it) => it.ms);
  return {
    bench: "start",
    what: `from the start of a process to its first line; medians of ${starts} starts`,
    columns: [
      { key: "what", title: "what" },
      { key: "ms", title: "ms" },
      { key: "least", title: "least ms" },
      { key: "added", title: "ms over empty" },
      { key: "ratio", title: "ours/empty" },
      { key: "setupMs", title: "ms in plugins' setup" },
    ],
    rows: Object.entries(subjects).map(([name, what]) => {
      const all = results[name as keyof typeof subjects];
      const took = all.map((it) => it.ms);
      const setups = all.flatMap((it) => it.setupMs ?? []);
      const ours = name === "empty" ? undefined : {
        added: median(took.map((ms, i) => ms - empty[i])),
        ratio: ratioOfMedians(took, empty),
        ...setups.length > 0 && { setupMs: median(setups) },
      };
      return { what, ms: median(took), least: Math.min(...took), ...ours };
    }),
  };
}

async function startProgram(name: string, argument: unknown = {}): Promise<Start> {
  const beganAt = performance.now();
  await using _process = await Program.start(
    new URL(`./programs/${name}.ts`, import.meta.url),
    argument,
  );
  return { ms: performance.now() - beganAt };
}

async function startNode(entry: string, config: string): Promise<Start> {
  const flags = [...taskPermissions("node"), ...unstableFlags];
  const beganAt = performance.now();
  await using child = startDeno(["run", ...flags, entry, ...nodeArguments, "--config", config]);
  const { plugins } = await child.event<{ plugins: RunningPlugin[] }>("started");
  const ms = performance.now() - beganAt;
  await child.stop();
  return { ms, setupMs: plugins.reduce((sum, it) => sum + it.startMs, 0) };
}

async function runDeno(args: readonly string[]): Promise<void> {
  await using child = startDeno(args, { cwd: rootPath });
  if (!(await child.ended()).success) throw new Error(child.stderr.join("\n"));
}

/** Measures how long `deno check` takes for a file that defines one service. */
async function benchTypes({ starts }: BenchOptions): Promise<Report> {
  await using folder = await tempFolder();
  const check = (text: string) => async () => {
    const file = join(folder.path, `${crypto.randomUUID()}.ts`); // One that no cache knows.
    await Deno.writeTextFile(file, `import { z } from "zod";\n${text}`);
    const beganAt = performance.now();
    await runDeno(["check", "--config", "deno.json", file]);
    return performance.now() - beganAt;
  };
  const methods = "{ hello: { input: z.string(), output: z.string() } }";
  const service = (face: string) =>
    check(`import { defineService } from "${import.meta.resolve(face)}";
      export default defineService("greeter", { version: 1, methods: ${methods} });`);
  const rounds = Math.min(starts, 5);
  const results = await alternate(rounds, {
    "zod": check(`export default ${methods};`),
    "@mycnet/runtime/service": service("../service.ts"),
    "@mycnet/runtime": service("../mod.ts"),
  });
  return {
    bench: "start",
    what: `the type-check of one service, beside that of its schemas; medians of ${rounds}`,
    columns: [
      { key: "what", title: "imports" },
      { key: "ms", title: "ms" },
      { key: "ratio", title: "ours/zod" },
    ],
    rows: Object.entries(results).map(([what, took]) => (
      { what, ms: median(took), ratio: ratioOfMedians(took, results.zod) }
    )),
  };
}

if (import.meta.main) {
  await runBenches([benchInstalled, benchStart, benchTypes], {
    takesMinutes: 2,
    defaults: { starts: 5 },
  });
}
