/**
 * The `vm` plugin: virtual machines under QEMU, each a replicated memory of the kind "vm".
 *
 * The replication plugin decides which node runs a machine and which is its backup. This plugin
 * creates the replicas that it asks for, and forwards user commands to a machine's primary.
 * Replication also has machines migrate when their node stops, drains or leaves.
 *
 * The files in vm/:
 *
 * - commands.ts sends orders.ts to other nodes, whose local_machines.ts executes them.
 * - machine.ts takes checkpoints when pacer.ts says so, and handles failover and suspension.
 * - rehearsal.ts proves that a backup can load its guest.
 * - hardware.ts defines a machine's hardware, and image.ts validates its disk image.
 * - memory.ts holds the replicated state, with console.ts, disk.ts and watch.ts.
 * - disk_file.ts keeps complete disks, and stop_records.ts says where a stopped guest's is.
 * - qemu.ts runs QEMU, with monitor.ts, pipe.ts and tap.ts.
 * - linux.ts makes system calls, and routes.ts has the admin routes.
 */
import { dirname, join } from "node:path";
import { z } from "zod";
import {
  adminRoutes,
  backOff,
  coordination,
  definePlugin,
  errorFields,
  healthSources,
  holders,
  type Host,
  liveConfig,
  messenger,
  metricsSources,
  MycnetError,
  nodeRemoval,
  peers,
  type Plugin,
  policy,
  reloadGuards,
  replication,
  requireDeno,
  settings,
  type VirtualMachines,
  virtualMachines,
} from "../../../core/mod.ts";
import { nodePaths } from "../../shared/storage/state_files.ts";
import { VmCommands } from "./vm/commands.ts";
import { isUnfinished } from "./vm/disk_file.ts";
import { checked } from "./vm/hardware.ts";
import { Linux } from "./vm/linux.ts";
import { LocalMachines } from "./vm/local_machines.ts";
import { fromJson, kind, orderName, orderSchema, toJson } from "./vm/orders.ts";
import { socketsPrefix } from "./vm/qemu.ts";
import { vmRoutes } from "./vm/routes.ts";
import { StopRecords } from "./vm/stop_records.ts";

/** The pauses between searches for disks without a record. */
const adoptions = { initial: 1000, cap: 60_000, least: 0.5 };

/** The virtual machine plugin. */
const plugin: Plugin<VirtualMachines> = definePlugin({
  name: "vm",
  summary: "Runs virtual machines that fail over to a backup node when their node dies.",
  provides: virtualMachines,
  needs: { settings, policy, peers, replication, messenger, coordination, nodeRemoval },
  config: z.strictObject({
    qemu: z.string().min(1).default("qemu-system-x86_64").describe("The QEMU executable."),
    accelerator: z.enum(["kvm", "tcg"]).optional()
      .describe(
        "The accelerator for virtual machines started on this node; tcg is software " +
          "emulation. Default: kvm if available.",
      ),
    ptrace: z.boolean().default(true).describe(
      "Set to false if ptrace is not permitted. Dirty pages are then found by comparing " +
        "memory, which is slow.",
    ),
  }).meta({ "x-remote": [] }),
  permissions: () => ({ net: true, read: true, write: true, run: true, ffi: true }),
  async setup(scope) {
    const { needs: { settings, replication, messenger }, host, signal, own, contribute } = scope;
    requireDeno("A virtual machine");
    if (Deno.build.os !== "linux" || Deno.build.arch !== "x86_64") {
      throw new MycnetError("config_invalid", "virtual machines need Linux on x86-64");
    }
    const folder = join(nodePaths(settings.stateDir, settings.id).dir, "vms");
    await sweep(folder, isUnfinished);
    const prefix = socketsPrefix(folder);
    // Finds the temporary directory with a probe, since asking would need --allow-env. Other users'
    // files may not be removable.
    await Deno.makeTempDir({ prefix })
      .then((probe) => sweep(dirname(probe), (name) => name.startsWith(prefix))).catch(() => {});
    const { baseDir } = settings;
    const environment = {
      host,
      linux: own(new Linux()),
      baseDir,
      folder,
      signal,
      config: liveConfig(scope),
    };
    const machines = own(new LocalMachines(environment, replication));
    own(replication.keep(kind, (spec, state) => machines.standBy(spec, state)));
    own(messenger.handle(orderName, async (bytes, { from }) => {
      const wanted = checked(orderSchema, fromJson(bytes));
      if (wanted.do !== "status" && from.id !== settings.id) {
        scope.needs.policy.demand(from, "hold", wanted.name);
      }
      return toJson(await machines.obey(wanted));
    }));
    // A stopping node has tried that already, and suspends the machines that are left.
    own({
      [Symbol.asyncDispose]: () => scope.closing.aborted ? Promise.resolve() : machines.evacuate(),
    });
    const stops = new StopRecords(scope.needs.coordination);
    const commands = new VmCommands(machines, replication, stops, messenger, () => {
      const others = scope.needs.peers.list().filter((it) =>
        it.type !== "hyphae" && !scope.needs.nodeRemoval.plan(it.id).isRemoved
      );
      return [settings.id, ...others.map((it) => it.id)];
    });
    void keepAdopting(host, commands, signal);
    contribute(holders, {
      holdings: () => [],
      async handOver({ operation }) {
        if (operation === "leave") await commands.checkCanLeave(settings.id);
      },
    });
    contribute(healthSources, () => machines.health());
    contribute(reloadGuards, { holds: () => machines.isEmpty ? undefined : "virtual machines" });
    contribute(adminRoutes, vmRoutes(commands));
    contribute(metricsSources, {
      category: "failover",
      gauges: ["vms_running", "vms_halted", "vms_standing_by"],
      read: () => machines.metrics(),
    });
    return commands;
  },
});
export default plugin;

/** Repeats, because `mycnet memory remove` can end a guest at any time, and writes no record. */
async function keepAdopting(host: Host, commands: VmCommands, signal: AbortSignal): Promise<void> {
  for (let round = 0; !signal.aborted; round++) {
    await commands.adoptDisks().catch((error) => {
      host.log.debug("Cannot record the stopped guests yet.", errorFields(error));
    });
    await backOff(host, adoptions, round, signal);
  }
}

/** Removes the files that a killed process left in a folder. */
async function sweep(folder: string, isLeft: (name: string) => boolean): Promise<void> {
  for (const { name } of await Array.fromAsync(Deno.readDir(folder)).catch(() => [])) {
    if (isLeft(name)) await Deno.remove(join(folder, name), { recursive: true });
  }
}
