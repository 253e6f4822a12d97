/**
 * What an idle guest costs its two hosts, and how fast it answers, beside the previous release.
 *
 *     sudo deno run -A bench/vm_idle.ts [--starts 10] [--json]
 *
 * The cluster and the emulated Linux guest are those of vm.ts, with 256 MiB. The CPU time is that of
 * the primary's and the backup's nodes and QEMUs. Each of `--starts` adds 2 s of silence and
 * five lone requests: a line that the guest's shell echoes over an open TCP connection.
 */
import { setTimeout as sleep } from "node:timers/promises";
import {
  besideBridge,
  kernelOptions,
  Lab,
  run,
  Shell,
} from "../tests/integration/memory/vm_fixture.ts";
import { previousRelease } from "../tests/upgrade/releases.ts";
import { Runtime } from "../tests/upgrade/runtimes.ts";
import { threadCpuUs } from "./lib/cpu.ts";
import type { BenchOptions } from "./lib/options.ts";
import type { Report } from "./lib/report.ts";
import { median } from "./lib/rounds.ts";
import { runBenches } from "./lib/run.ts";

interface Figures {
  readonly cpuMsPerSecond: number;
  readonly replyMs: number;
}

async function benchIdleGuest({ starts }: BenchOptions): Promise<Report> {
  await using release = await Runtime.of(previousRelease);
  const now = await measure(Runtime.current, starts);
  const before = await measure(release, starts);
  const row = (what: string, key: keyof Figures) => ({
    what,
    now: now[key],
    before: before[key],
    ratio: now[key] / before[key],
  });
  return {
    bench: "vm_idle",
    what: `an idle guest of 256 MiB; ${2 * starts} s of silence, and ${5 * starts} requests`,
    columns: [
      { key: "what", title: "what" },
      { key: "now", title: "this code" },
      { key: "before", title: `release ${previousRelease}` },
      { key: "ratio", title: "ratio" },
    ],
    rows: [
      row("CPU time on both nodes, ms a second", "cpuMsPerSecond"),
      row("reply to a lone request, p50, ms", "replyMs"),
    ],
  };
}

async function measure(runtime: Runtime, rounds: number): Promise<Figures> {
  await using lab = await Lab.start({ root: runtime.path });
  await lab.does("run", "web", ...await kernelOptions(), "--memory=256M", "--bridge=br0");
  await lab.booted();
  const { primary, backup } = await lab.backed();
  const processes = [primary, backup!].flatMap((id) => withChildren(lab.nodes.get(id)!.child.pid));
  await sleep(5000); // The guest and the nodes settle after the boot.
  const beforeUs = threadCpuUs(processes);
  await sleep(2000 * rounds);
  const cpuMsPerSecond = (threadCpuUs(processes) - beforeUs) / (2000 * rounds);
  await using shell = await Shell.run("echo");
  await shell.more(1);
  const replies: number[] = [];
  while (replies.length < 5 * rounds) {
    await sleep(300 + 7 * (replies.length % 10)); // Not in step with the checkpoints.
    const sentAt = performance.now();
    await Promise.all([shell.type("echo"), shell.more(1)]);
    replies.push(shell.arrivals.at(-1)! - sentAt);
  }
  await lab.does("stop", "web", "--force");
  await run("ip", "neighbour", "flush", "dev", "br0"); // The next guest has another MAC address.
  return { cpuMsPerSecond, replyMs: median(replies) };
}

function withChildren(pid: number): { pid: number }[] {
  const { stdout } = new Deno.Command("pgrep", { args: ["-P", `${pid}`] }).outputSync();
  const children = new TextDecoder().decode(stdout).trim().split("\n").map(Number);
  return [pid, ...children].map((pid) => ({ pid }));
}

if (import.meta.main) {
  if (Deno.env.has("MYCNET_BESIDE_BRIDGE")) await runBenches([benchIdleGuest]);
  else {
    Deno.env.set("MYCNET_BESIDE_BRIDGE", "1");
    console.log(await besideBridge("run", "--allow-all", import.meta.filename!, ...Deno.args));
  }
}
