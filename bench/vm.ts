/**
 * What replication costs a guest of 1 GiB, and how long it is gone when its QEMU is killed.
 *
 *     sudo deno run -A bench/vm.ts [--starts 3] [--json]
 *
 * Three nodes run as processes over mutual TLS, in a network namespace with a bridge. The guest is
 * emulated, and sends a line over TCP every 2 ms. A "silence" is the longest time without one, seen
 * from outside; an undisturbed guest has silences of one checkpoint. Beside it stands the downtime
 * that QEMU reports of its own live migration of the same guest, idle, with its defaults; that ends
 * when the last byte is sent, before the guest runs again.
 *
 * `MYCNET_VM_FAILOVERS=100 deno test -A tests/integration/memory --filter bridge` checks that
 * connections and disks survive failovers.
 */
import { Monitor } from "../plugins/memory/machines/vm/monitor.ts";
import { Pipe } from "../plugins/memory/machines/vm/pipe.ts";
import { logged } from "../tests/harness/cluster.ts";
import { Child, tempFolder } from "../tests/harness/processes.ts";
import { waitFor } from "../tests/harness/wait.ts";
import {
  assertUnbroken,
  chain,
  commandBesideBridge,
  kernelOptions,
  Lab,
  Shell,
} from "../tests/integration/memory/vm_fixture.ts";
import type { BenchOptions } from "./lib/options.ts";
import { addRows } from "./lib/progress.ts";
import type { Report } from "./lib/report.ts";
import { median } from "./lib/rounds.ts";
import { runBenches } from "./lib/run.ts";

type Row = Report["rows"][number];
const row = (what: string, ms: number[]): Row => ({ what, p50: median(ms), most: Math.max(...ms) });

async function benchVm({ starts }: BenchOptions): Promise<Report> {
  const boot = await kernelOptions();
  return {
    bench: "vm",
    what: `a guest of 1 GiB; 256 checkpoints, and ${starts} of each move`,
    columns: [
      { key: "what", title: "what" },
      { key: "p50", title: "p50, ms" },
      { key: "p99", title: "p99" },
      { key: "most", title: "at most" },
    ],
    rows: [
      ...await ours(boot, starts),
      row("QEMU's own migration: downtime", await theirs(boot, starts)),
    ],
  };
}

async function ours(boot: readonly string[], times: number): Promise<Row[]> {
  await using lab = await Lab.start();
  await lab.does("run", "web", ...boot, "--memory=1G", "--bridge=br0");
  const { pauseMs } = (await lab.backed()).replication!;
  await lab.booted();
  await using lines = await Shell.run(chain(0.002));
  const rows: Row[] = [{ what: "pause while the backup is filled", ...pauseMs }, await pauses(lab)];
  {
    await using _writer = await Shell.run("dd if=/dev/zero of=/dev/null bs=3600k & read; kill $!");
    addRows(rows, await pauses(lab));
  }
  const [resumed, running, killed, migrated]: number[][] = [[], [], [], []];
  for (let round = 0; round < times; round++) {
    const { guest, backup, epoch } = await lab.backed();
    killed.push(
      await silence(lines, async () => {
        const killedAt = performance.now();
        Deno.kill(guest!.pid!, "SIGKILL");
        const { afterMs } = await logged(
          lab.nodes.get(backup!)!,
          "Guest running on this node.",
          { epoch: epoch + 1 },
        );
        running.push(performance.now() - killedAt);
        resumed.push(afterMs as number);
      }),
    );
    await lab.backed(epoch);
    migrated.push(await silence(lines, () => lab.does("migrate", "web")));
  }
  assertUnbroken(lines.lines);
  return [
    ...rows,
    row("QEMU killed: from the change of the record until it runs", resumed),
    row("QEMU killed: from the kill until it runs", running),
    row("QEMU killed: silence", killed),
    row("migration: silence", migrated),
  ];
}

async function pauses(lab: Lab): Promise<Row> {
  const before = (await lab.backed()).replication!;
  let after = before;
  while (after.checkpoint < before.checkpoint + 280) {
    await new Promise((resume) => setTimeout(resume, 2000)); // Asking disturbs.
    after = (await lab.backed()).replication!;
  }
  const pages = (after.channel!.pageBytes - before.channel!.pageBytes) / 4096;
  const each = Math.round(pages / (after.checkpoint - before.checkpoint));
  return { what: `pause of a checkpoint of ${each} pages`, ...after.pauseMs };
}

async function silence(lines: Shell, disturb: () => Promise<unknown>): Promise<number> {
  await lines.more(20);
  const from = lines.arrivals.length - 1;
  await disturb();
  await lines.more(50);
  const times = lines.arrivals.slice(from);
  return Math.max(...times.slice(1).map((it, at) => it - times[at]));
}

async function theirs(boot: readonly string[], times: number): Promise<number[]> {
  await using stack = new AsyncDisposableStack();
  const { path } = stack.use(await tempFolder());
  const listener = stack.use(Deno.listen({ transport: "unix", path: `${path}/monitor` }));
  const start = async (...more: string[]) => {
    const options = "-m 1G -cpu max -nodefaults -display none -serial stdio -nic user,model=virtio";
    const args = [...options.split(" "), "-qmp", `unix:${path}/monitor`, ...boot, ...more];
    const child = stack.adopt(
      new Child("qemu-system-x86_64", args),
      async (it) => void await it.kill(),
    );
    const monitor = new Monitor(new Pipe(stack.use(await listener.accept())));
    monitor.listen(() => {}).catch(() => {});
    await monitor.ask("qmp_capabilities");
    return { child, monitor };
  };
  let source = await start();
  await source.child.line("the guest", (it) => it.includes("is up") || undefined);
  const downtimes: number[] = [];
  while (downtimes.length < times) {
    const uri = `unix:${path}/${downtimes.length}`;
    const target = await start("-incoming", uri);
    await source.monitor.ask("migrate", { uri });
    await waitFor("the migration", async () => {
      const { downtime } = await source.monitor.ask("query-migrate") as { downtime?: number };
      const { running } = await target.monitor.ask("query-status") as { running: boolean };
      return running && downtime !== undefined && downtimes.push(downtime) > 0;
    });
    await source.child.kill();
    source = target;
  }
  return downtimes;
}

if (import.meta.main) {
  if (Deno.env.has("MYCNET_BESIDE_BRIDGE")) {
    await runBenches([benchVm], { takesMinutes: 1, defaults: { starts: 3 } });
  } else {
    Deno.env.set("MYCNET_BESIDE_BRIDGE", "1");
    const own = ["run", "--allow-all", import.meta.filename!, ...Deno.args];
    const [program, ...args] = await commandBesideBridge(...own);
    Deno.exitCode = (await new Deno.Command(program, { args }).spawn().status).code;
  }
}
