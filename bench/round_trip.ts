/**
 * `mycnet sessions export` and `import`, beside a script's `importMany`. Linux only.
 *
 *     deno run -A bench/round_trip.ts [--size 300000] [--json]
 *
 * One host takes sessions of 200 bytes from the script. They are exported to a file, which is imported
 * into a second type, and the same sessions are imported from CSV into a third. That is done at a
 * tenth of `--size` and at all of it, each with a new host. Times include the start of each command.
 * CPU time is that of the command and the host, and memory is the peak resident size during the step.
 */
import { fileURLToPath } from "node:url";
import { freePort } from "../tests/harness/ports.ts";
import { startDeno, tempFolder } from "../tests/harness/processes.ts";
import { waitFor } from "../tests/harness/wait.ts";
import type { BenchOptions } from "./lib/options.ts";
import { addRows } from "./lib/progress.ts";
import type { Report } from "./lib/report.ts";
import { runBenches } from "./lib/run.ts";

type Row = Report["rows"][number];
type Usage = { readonly cpuMs: number; readonly peakKiB: number };

const program = fileURLToPath(new URL("./programs/round_trip.ts", import.meta.url));
const programArgs = ["run", "--quiet", "--allow-all", program];
/** The unit of the times in /proc, in ms. */
const tickMs = 10;
const rowsPerWrite = 10_000;

/** Runs the program to its end. @param output the file for its standard output. */
async function runCommand(config: string, args: string[], output?: string): Promise<Usage> {
  const child = new Deno.Command(Deno.execPath(), {
    args: [...programArgs, ...args],
    env: { MYCNET_CONFIG: config },
    stdout: output === undefined ? "null" : "piped",
    stderr: "piped",
  }).spawn();
  const saving = output && child.stdout.pipeTo((await Deno.create(output)).writable);
  const [stderr, status] = await Promise.all([child.stderr.text(), child.status, saving]);
  if (!status.success) throw new Error(`${args.join(" ")} failed: ${stderr}`);
  return JSON.parse(stderr.trimEnd().split("\n").at(-1)!);
}

async function usageOf(pid: number): Promise<Usage> {
  const stat = (await Deno.readTextFile(`/proc/${pid}/stat`)).split(") ").at(-1)!.split(" ");
  const status = await Deno.readTextFile(`/proc/${pid}/status`);
  return {
    cpuMs: (Number(stat[11]) + Number(stat[12])) * tickMs,
    peakKiB: Number(/VmHWM:\s*(\d+)/.exec(status)![1]),
  };
}

async function writeCsv(path: string, size: number): Promise<void> {
  await Deno.writeTextFile(path, "key,rank,opened_at,text\n");
  for (let first = 0; first < size; first += rowsPerWrite) {
    const rows = Array.from({ length: Math.min(rowsPerWrite, size - first) }, (_, at) => {
      const rank = first + at;
      return `k${rank},${rank},${new Date(rank * 1000).toISOString()},${"x".repeat(170)}\n`;
    });
    await Deno.writeTextFile(path, rows.join(""), { append: true });
  }
}

async function measure(size: number): Promise<Row[]> {
  await using folder = await tempFolder();
  const config = `${folder.path}/deno.json`;
  const lines = `${folder.path}/all.jsonl`;
  const table = `${folder.path}/all.csv`;
  const admin = `127.0.0.1:${freePort()}`;
  const plugins = { admin: { bindAddress: admin }, swim: false };
  const mycnet = { node: { bindAddress: `127.0.0.1:${freePort()}` }, plugins };
  await Deno.writeTextFile(config, JSON.stringify({ mycnet }));
  await writeCsv(table, size);
  await runCommand(config, ["init"]);
  await using host = startDeno([...programArgs, "node"], { env: { MYCNET_CONFIG: config } });
  const isReady = () => fetch(`http://${admin}/readyz`).then((it) => it.ok, () => false);
  await waitFor("the host to be ready", isReady, (it) => it);
  const steps: [name: string, args: string[], output?: string][] = [
    ["importMany", ["script", `${size}`]],
    ["export", ["sessions", "export", "scripted"], lines],
    ["import", ["sessions", "import", "copied", lines]],
    ["import of CSV", ["sessions", "import", "tabled", table]],
  ];
  const rows: Row[] = [];
  let baseline: { ms: number; cpuMs: number } | undefined;
  for (const [step, args, output] of steps) {
    await Deno.writeTextFile(`/proc/${host.pid}/clear_refs`, "5"); // Resets the peak.
    const before = await usageOf(host.pid);
    const startMs = performance.now();
    const command = await runCommand(config, args, output);
    const ms = performance.now() - startMs;
    const after = await usageOf(host.pid);
    const cpuMs = command.cpuMs + after.cpuMs - before.cpuMs;
    baseline ??= { ms, cpuMs };
    addRows(rows, {
      "sessions": size,
      "step": step,
      "per second": size / ms * 1000,
      "rate to importMany": baseline.ms / ms,
      "by CPU time": baseline.cpuMs / cpuMs,
      "command CPU s": command.cpuMs / 1000,
      "host CPU s": (after.cpuMs - before.cpuMs) / 1000,
      "command MiB": command.peakKiB / 1024,
      "host MiB": after.peakKiB / 1024,
    });
  }
  return rows;
}

/** Measures at a tenth of the size, and then at all of it. */
export async function benchRoundTrip({ size }: BenchOptions): Promise<Report> {
  const rows = [...await measure(Math.ceil(size / 10)), ...await measure(size)];
  const columns = Object.keys(rows[0]).map((key) => ({ key, title: key }));
  return { bench: "round_trip", what: "export and import on the command line", columns, rows };
}

if (import.meta.main) {
  await runBenches([benchRoundTrip], { takesMinutes: 2, defaults: { size: 300_000 } });
}
