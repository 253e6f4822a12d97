/**
 * The start-up time and idle memory of the installed command, beside an empty Deno program.
 *
 *     deno run -A bench/installed.ts [--starts 5] [--json]
 *
 * It builds the npm package into dist/npm and lays out a project as npm would, without a registry.
 * The clock runs from the start of the launcher, under Node, to the node's `started` event, with
 * warm caches and an empty store. Memory is read once V8 has collected the garbage of the start,
 * which it does by itself after 30 s. Linux only.
 *
 * Floor: Deno, the launcher, the `node:` modules and zod take six times an empty program's start.
 */
import { cp } from "node:fs/promises";
import { dirname, join } from "node:path";
import { fileURLToPath } from "node:url";
import { Child, nodeArguments, rootPath } from "../tests/harness/processes.ts";
import { makeCluster } from "./lib/cluster.ts";
import { run } from "./lib/loopback.ts";
import type { BenchOptions } from "./lib/options.ts";
import type { Report } from "./lib/report.ts";
import { alternate, median, ratioOfMedians } from "./lib/rounds.ts";
import { runBenches } from "./lib/run.ts";

const idleMs = 40_000;
const runtime = "node_modules/@mycnet/runtime";
/** Of the `mycnet` command, in a project. */
export const launcherPath = `${runtime}/dist/npm/bin/mycnet.js`;
const types = ["sclerotia", "rhizomorph"] as const;
/** Node 20 parses all its root certificates at start if this is set, which triples its start-up time. */
export const launcherEnv = { NODE_EXTRA_CA_CERTS: "" };
const emptyProgram = `console.log('{"event":"started"}');
for await (const _ of globalThis.Deno?.stdin.readable ?? process.stdin);`;

/** Builds the package, and installs it in `project` with zod and this Deno. */
export async function install(project: string): Promise<void> {
  await run([Deno.execPath(), "run", "--allow-all", "packaging/build.ts", "runtime"], {
    cwd: rootPath,
  });
  const copy = (from: string, to: string) => cp(from, join(project, to), { recursive: true });
  const write = (path: string, text: string) => Deno.writeTextFile(join(project, path), text);
  await copy(`${rootPath}dist/npm`, `${runtime}/dist/npm`);
  await copy(`${rootPath}package.json`, `${runtime}/package.json`);
  await copy(dirname(fileURLToPath(import.meta.resolve("zod"))), "node_modules/zod");
  await Deno.mkdir(join(project, "node_modules/deno"));
  await write(
    "node_modules/deno/install_api.cjs",
    `exports.runInstall = () => ${JSON.stringify(Deno.execPath())};`,
  );
  await write("package.json", JSON.stringify({ dependencies: { "@mycnet/runtime": "*" } }));
  await write("empty.mjs", emptyProgram);
  const bindAddress = "127.0.0.1:0";
  const node = { cluster: "bench", stateDir: ".", bindAddress };
  await write(
    "deno.json",
    JSON.stringify({ mycnet: { node, plugins: { admin: { bindAddress } } } }),
  );
}

/** The resident memory of a process, and the part of it that no other process shares, in MiB. */
function memoryOf(pid: number): { resident: number; anonymous: number } {
  const status = Deno.readTextFileSync(`/proc/${pid}/status`);
  const field = (name: string) => Number(status.match(`${name}:\\s+(\\d+)`)![1]) / 1024;
  return { resident: field("VmRSS"), anonymous: field("RssAnon") };
}

function childOf(pid: number): number | undefined {
  return parseInt(Deno.readTextFileSync(`/proc/${pid}/task/${pid}/children`)) || undefined;
}

/** Measures the installed command. */
export async function benchInstalled({ starts }: BenchOptions): Promise<Report> {
  await using cluster = await makeCluster(types.map((type) => ({ id: type, type })));
  const cwd = cluster.stateDir;
  await install(cwd);
  const launcher = ["node", launcherPath, ...nodeArguments];
  const commands: Record<string, readonly string[]> = {
    "an empty Deno program": [Deno.execPath(), "run", "empty.mjs"],
    "an empty Node program": ["node", "empty.mjs"],
    ...Object.fromEntries(types.map((id) => [`mycnet node, ${id}`, [...launcher, "--id", id]])),
  };
  const start = ([program, ...args]: readonly string[]) =>
    new Child(program, args, { cwd, env: launcherEnv });
  const timed = (command: readonly string[]) => async () => {
    const beganAt = performance.now();
    await using child = start(command);
    await child.event("started");
    const ms = performance.now() - beganAt;
    await child.stop();
    const id = types.find((it) => command.includes(it));
    if (id !== undefined) await Deno.remove(join(cwd, "nodes", id, "store"), { recursive: true });
    return ms;
  };
  const names = Object.keys(commands);
  const sides = Object.fromEntries(names.map((name) => [name, timed(commands[name])]));
  await alternate(1, sides);
  const times = await alternate(starts, sides);

  await using running = new AsyncDisposableStack();
  const children = names.map((name) => running.use(start(commands[name])));
  await Promise.all(children.map((it) => it.event("started")));
  await new Promise((resolve) => setTimeout(resolve, idleMs));
  const memory = children.map(({ pid }) => {
    const node = childOf(pid);
    return { ...memoryOf(node ?? pid), launcher: node && memoryOf(pid).resident };
  });
  await Promise.all(children.map((it) => it.stop()));
  return {
    bench: "installed",
    what: `medians of ${starts} starts, and memory after ${idleMs / 1000} idle seconds`,
    columns: [
      { key: "what", title: "what" },
      { key: "ms", title: "ms" },
      { key: "ratio", title: "ms/empty" },
      { key: "resident", title: "resident MiB" },
      { key: "memoryRatio", title: "resident/empty" },
      { key: "anonymous", title: "of it not shared" },
      { key: "launcher", title: "launcher MiB" },
    ],
    rows: names.map((what, at) => ({
      what,
      ms: median(times[what]),
      ratio: ratioOfMedians(times[what], times[names[0]]),
      memoryRatio: memory[at].resident / memory[0].resident,
      ...memory[at],
    })),
  };
}

if (import.meta.main) {
  await runBenches([benchInstalled], { takesMinutes: 2, defaults: { starts: 5 } });
}
