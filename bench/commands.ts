/**
 * The CPU time of the installed command, and of a scrape, beside a peer that does the least for it.
 *
 *     deno run -A bench/commands.ts [--rounds 3] [--size 1000] [--json]
 *
 * It installs the package as bench/installed.ts does, and runs two nodes. The command talks to the
 * first, and `cp` copies `--size` files of 2 KB in 50 folders to or from the second. The first also
 * serves 200 services of five methods that nobody calls. Linux only.
 */
import { join } from "node:path";
import { freePorts } from "../tests/harness/ports.ts";
import { Child, nodeArguments } from "../tests/harness/processes.ts";
import { install, launcherEnv, launcherPath } from "./installed.ts";
import { makeCluster } from "./lib/cluster.ts";
import { treeCpuUs } from "./lib/cpu.ts";
import type { BenchOptions } from "./lib/options.ts";
import { addRows } from "./lib/progress.ts";
import type { Report, Row } from "./lib/report.ts";
import { alternate, median, ratioOfMedians } from "./lib/rounds.ts";
import { runBenches } from "./lib/run.ts";

const folders = 50;
const scrapes = 10;
const application = `import { defineService } from "@mycnet/runtime";
import { z } from "zod";
const names = ["get", "list", "create", "change", "remove"];
const each = (value) => Object.fromEntries(names.map((name) => [name, value]));
export default function (node) {
  if (node.self.id !== "a") return;
  for (let at = 0; at < 200; at++) {
    const methods = each({ input: z.object({ id: z.string() }), output: z.void() });
    node.serve(defineService("service-" + at, { version: 1, methods }), each(() => {}));
  }
}`;

/** A running node. */
interface Member {
  readonly child: Child;
  readonly admin: string;
  readonly token: string;
}

/** Returns a time in ms. */
type Side = () => Promise<number>;

async function startNodes(stack: AsyncDisposableStack, cwd: string): Promise<Member[]> {
  await Deno.mkdir(join(cwd, "shared"));
  await Deno.writeTextFile(join(cwd, "app.mjs"), application);
  const [first, second, ...admins] = freePorts(4).map((port) => `127.0.0.1:${port}`);
  const node = { cluster: "bench", stateDir: "." };
  const plugins = { files: { root: "shared", write: true }, "http-gateway": false };
  await Deno.writeTextFile(join(cwd, "deno.json"), JSON.stringify({ mycnet: { node, plugins } }));
  const places = [["a", "--bind", first], ["b", "--bind", second, "--seed", first]];
  return await Promise.all(places.map(async ([id, ...place], at) => {
    const admin = admins[at];
    const args = [launcherPath, ...nodeArguments, "app.mjs", "--id", id, "--admin", admin];
    const child = stack.use(new Child("node", [...args, ...place], { cwd, env: launcherEnv }));
    stack.defer(async () => void await child.stop());
    await child.event("started");
    const token = await Deno.readTextFile(join(cwd, "nodes", id, "admin.token"));
    return { child, admin, token: token.trim() };
  }));
}

/** Runs a shell script, and returns the CPU time of its processes, in ms. */
async function scriptCpuMs(cwd: string, script: string): Promise<number> {
  const args = ["-c", `set -e; TIMEFORMAT="%U %S"; time { ${script}; } >/dev/null`];
  const { success, stderr } = await new Deno.Command("bash", { args, cwd, env: launcherEnv })
    .output();
  const text = new TextDecoder().decode(stderr).trim();
  if (!success) throw new Error(`${script} failed: ${text}`);
  const [user, system] = text.split("\n").at(-1)!.split(" ").map(Number);
  return 1000 * (user + system);
}

/** Returns the CPU time that the nodes use during some work, in ms. */
async function nodesCpuMs(members: readonly Member[], work: () => Promise<void>): Promise<number> {
  const children = members.map((it) => it.child);
  const beforeUs = treeCpuUs(children);
  await work();
  return (treeCpuUs(children) - beforeUs) / 1000;
}

function plantTree(root: string, files: number): void {
  for (let at = 0; at < files; at++) {
    const folder = join(root, `${at % folders}`);
    Deno.mkdirSync(folder, { recursive: true });
    Deno.writeFileSync(join(folder, `${at}.dat`), crypto.getRandomValues(new Uint8Array(2048)));
  }
}

async function compare(rounds: number, ours: Side, theirs: Side): Promise<Row> {
  await alternate(1, { ours, theirs });
  const times = await alternate(rounds, { ours, theirs });
  const ratio = ratioOfMedians(times.ours, times.theirs);
  return { ours: median(times.ours), theirs: median(times.theirs), ratio };
}

async function scrapeBytes({ admin, token }: Member): Promise<number> {
  const headers = { authorization: `Bearer ${token}` };
  const response = await fetch(`http://${admin}/metrics`, { headers });
  if (!response.ok) throw new Error(`/metrics failed: ${await response.text()}`);
  return (await response.bytes()).length;
}

async function compareScrapes(rounds: number, [withServices, without]: Member[]): Promise<Row> {
  const side = (member: Member): Side => async () => {
    const ms = await nodesCpuMs([member], async () => {
      for (let at = 0; at < scrapes; at++) await scrapeBytes(member);
    });
    return ms / scrapes;
  };
  const size = async (member: Member) => `${Math.round(await scrapeBytes(member) / 1000)} KB`;
  return {
    what: `/metrics with 200 idle services (${await size(withServices)})`,
    peer: `a node without them (${await size(without)})`,
    ...await compare(rounds, side(withServices), side(without)),
  };
}

/** Measures commands and their peers in turns. */
export async function benchCommands({ rounds, size }: BenchOptions): Promise<Report> {
  await using stack = new AsyncDisposableStack();
  const ids = ["a", "b"].map((id) => ({ id, type: "sclerotia" as const }));
  const cwd = stack.use(await makeCluster(ids)).stateDir;
  await install(cwd);
  const members = await startNodes(stack, cwd);
  plantTree(join(cwd, "tree"), size);
  plantTree(join(cwd, "shared", "tree"), size);
  const run = (script: string) => scriptCpuMs(cwd, script);
  const mycnet = (words: string) => run(`node ${launcherPath} ${words} --node a`);
  const fresh = () => `copy-${crypto.randomUUID()}`;
  const tar = (to = fresh()) => run(`mkdir ${to}; tar c tree | tar x -C ${to}; sync -f ${to}`);
  const cp = async (places: string) => {
    let ownMs = 0;
    const nodesMs = await nodesCpuMs(members, async () => {
      ownMs = await mycnet(`cp -r ${places}`);
    });
    return ownMs + nodesMs;
  };
  const empty = () => run(`node -e ""; "${Deno.execPath()}" run empty.mjs </dev/null`);
  const rows: Row[] = [];
  const add = async (what: string, ours: Side, peer: string, theirs: Side) =>
    addRows(rows, { what, peer, ...await compare(rounds, ours, theirs) });
  const tarPeer = "tar into tar, then sync";
  await add("cp -r to a node, all processes", () => cp(`tree b:${fresh()}`), tarPeer, tar);
  await add("cp -r from a node, all processes", () => cp(`b:tree ${fresh()}`), tarPeer, tar);
  const emptyPeer = "an empty Node and an empty Deno program";
  await add("status, its own time", () => mycnet("status"), emptyPeer, empty);
  addRows(rows, await compareScrapes(rounds, members));
  return {
    bench: "commands",
    what: `CPU time, as medians of ${rounds} rounds; cp copies ${size} files of 2 KB`,
    columns: [
      { key: "what", title: "what" },
      { key: "ours", title: "ms" },
      { key: "peer", title: "peer" },
      { key: "theirs", title: "its ms" },
      { key: "ratio", title: "ratio" },
    ],
    rows,
  };
}

if (import.meta.main) {
  await runBenches([benchCommands], { takesMinutes: 2, defaults: { rounds: 3, size: 1000 } });
}
