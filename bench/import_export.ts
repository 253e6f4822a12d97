/**
 * The CPU time of the installed command's import and export, beside `\copy` of PostgreSQL.
 *
 *     deno run -A bench/import_export.ts [--rounds 2] [--size 200000] [--json]
 *
 * The rows have about 200 bytes, and are in one index. They come from CSV, and go to lines of JSON.
 * Three nodes keep three copies, and PostgreSQL has a synchronous standby. All processes count.
 */
import { join } from "node:path";
import { freePorts } from "../tests/harness/ports.ts";
import { Child, nodeArguments } from "../tests/harness/processes.ts";
import { install, launcherEnv, launcherPath } from "./installed.ts";
import { makeCluster } from "./lib/cluster.ts";
import { compareCpu, cpuColumns } from "./lib/cpu_ratio.ts";
import { run } from "./lib/loopback.ts";
import type { BenchOptions } from "./lib/options.ts";
import { addRows } from "./lib/progress.ts";
import type { Report, Row } from "./lib/report.ts";
import { runBenches } from "./lib/run.ts";
import { listOf, words } from "./programs/sample_data.ts";
import { startPeer } from "./sessions.ts";

const ids = ["a", "b", "c"];
const rowsOfOwner = 50;

/** Each import fills a table of its own. */
function applicationWith(tables: number): string {
  return `import { defineTable } from "@mycnet/runtime";
import { z } from "zod";
const state = z.object({ owner: z.int(), title: z.string(), body: z.string(), openedAt: z.date() });
const indexes = { byOwner: { on: ["owner"], orderBy: "openedAt" } };
export default function (node) {
  for (let at = 0; at < ${tables}; at++) node.host(defineTable("t" + at, { state, indexes }));
}`;
}

function csvOf(rows: number): string {
  const lines = listOf(rows, (at) => {
    const openedAt = new Date(1.7e12 + 1001 * at).toISOString();
    return `k${at},${at % Math.ceil(rows / rowsOfOwner)},Ticket ${at},${words(20)},${openedAt}\n`;
  });
  return `key,owner,title,body,openedAt\n${lines.join("")}`;
}

async function startNodes(stack: AsyncDisposableStack, cwd: string): Promise<Child[]> {
  const addresses = freePorts(2 * ids.length).map((port) => `127.0.0.1:${port}`);
  const mycnet = { node: { cluster: "bench", stateDir: "." }, plugins: { "http-gateway": false } };
  await Deno.writeTextFile(join(cwd, "deno.json"), JSON.stringify({ mycnet }));
  return await Promise.all(ids.map(async (id, at) => {
    const place = ["--id", id, "--bind", addresses[at], "--admin", addresses[ids.length + at]];
    const args = [launcherPath, ...nodeArguments, "app.mjs", ...place, "--seed", addresses[0]];
    const child = stack.use(new Child("node", args, { cwd, env: launcherEnv }));
    stack.defer(async () => void await child.stop());
    await child.event("started");
    return child;
  }));
}

/** Measures both sides in turns. */
export async function benchImportExport(options: BenchOptions): Promise<Report> {
  const { rounds, size } = options;
  await using stack = new AsyncDisposableStack();
  const cwd = stack.use(await makeCluster(ids.map((id) => ({ id, type: "sclerotia" })))).stateDir;
  await install(cwd);
  await Deno.writeTextFile(join(cwd, "app.mjs"), applicationWith(rounds + 1));
  await Deno.writeTextFile(join(cwd, "rows.csv"), csvOf(size));
  const nodes = await startNodes(stack, cwd);
  const ports = freePorts(2);
  const postgres = await startPeer(stack, "postgres", options, { ports, sharedBuffers: "256MB" });
  const shell = (line: string) => run(["bash", "-c", line], { cwd, env: launcherEnv });
  const mycnet = (line: string) => shell(`node ${launcherPath} sessions ${line} --node a`);
  const psql = (statement: string) =>
    run(["psql", `postgres://bench@127.0.0.1:${ports[0]}/postgres`, "-c", statement], { cwd });
  const next = { ours: 0, theirs: 0 };
  const imports = await compareCpu("import, each row", size, rounds, {
    ours: {
      processes: nodes,
      prepare: () => mycnet(`count t${next.ours}`),
      work: () => mycnet(`import t${next.ours++} rows.csv --key key`),
    },
    theirs: postgres && {
      processes: [postgres],
      prepare: () =>
        psql(`CREATE TABLE t${next.theirs} (
          key text PRIMARY KEY, owner int, title text, body text, at timestamptz
        ); CREATE INDEX ON t${next.theirs} (owner, at)`),
      work: () => psql(`\\copy t${next.theirs++} from rows.csv csv header`),
    },
  });
  const rows: Row[] = [];
  addRows(rows, imports);
  const exports = await compareCpu("export, each row", size, rounds, {
    ours: { processes: nodes, work: () => mycnet("export t0 >rows.jsonl") },
    theirs: postgres &&
      {
        processes: [postgres],
        work: () => psql("\\copy (SELECT row_to_json(t0) FROM t0) to rows.jsonl"),
      },
  });
  addRows(rows, exports);
  const what = `CPU time of all processes, for ${size} rows`;
  return { bench: "import_export", what, columns: cpuColumns("PostgreSQL"), rows };
}

if (import.meta.main) {
  const defaults = { rounds: 2, size: 200_000 };
  await runBenches([benchImportExport], { takesMinutes: 3, defaults });
}
