/**
 * The `vm` plugin: virtual machines under QEMU, each a replicated memory of the kind "vm".
 *
 * The replication plugin decides which node runs a machine and which is its backup. This plugin
 * creates the replicas that it asks for, and forwards user commands to a machine's primary.
 * Replication also has machines migrate when their node stops, drains or leaves.
 *
 * The files in vm/:
 *
 * - machine.ts takes checkpoints and handles failover.
 * - hardware.ts defines a machine's hardware, and image.ts validates its disk image.
 * - memory.ts holds the replicated state, with console.ts, disk.ts and watch.ts.
 * - qemu.ts runs QEMU, with monitor.ts, pipe.ts and tap.ts.
 * - linux.ts makes system calls, and routes.ts has the admin routes.
 */
import { dirname, join } from "node:path";
import { z } from "zod";
import {
  adminRoutes,
  bindMethods,
  type ConsoleOutput,
  definePlugin,
  didYouMean,
  errorFields,
  type GuestStatus,
  liveConfig,
  type MemorySpec,
  type MemoryStatus,
  type Messenger,
  messenger,
  metricsSources,
  MycnetError,
  type Plugin,
  policy,
  raceTimeout,
  reloadGuards,
  type Replication,
  replication,
  settings,
  type VirtualMachines,
  virtualMachines,
  type VmOptions,
  type VmStatus,
} from "../../../core/mod.ts";
import { nodePaths } from "../../shared/storage/state_files.ts";
import {
  checked,
  checkFits,
  chooseHardware,
  hardwareSchema,
  optionsSchema,
  type VmEnvironment,
} from "./vm/hardware.ts";
import { inspectImage } from "./vm/image.ts";
import { Linux } from "./vm/linux.ts";
import { Machine } from "./vm/machine.ts";
import { spareSuffix } from "./vm/memory.ts";
import { socketsPrefix } from "./vm/qemu.ts";
import { vmRoutes } from "./vm/routes.ts";

const kind = "vm";
/** The message name of commands. The default policy does not let clients send this class. */
const orderName = "resource.allocation/vm";
/** How long the stopping plugin waits for its machines to migrate. Then they fail over. */
const leaveMs = 5000;

/** A command for a machine's primary. */
const order = z.discriminatedUnion("do", [
  z.object({ name: z.string(), do: z.enum(["status", "shutdown"]) }),
  z.object({ name: z.string(), do: z.literal("console"), offset: z.int().min(0) }),
  z.object({ name: z.string(), do: z.literal("migrate"), to: z.string().optional() }),
]);
const timeouts = { status: "2s", console: "5s", shutdown: "2m", migrate: "1d" };

const toJson = (value: unknown) => new TextEncoder().encode(JSON.stringify(value ?? null));
const fromJson = (bytes: Uint8Array | undefined) => JSON.parse(new TextDecoder().decode(bytes));
const hardwareOf = ({ details }: MemorySpec) => checked(hardwareSchema, fromJson(details));

/** The virtual machine plugin. */
const plugin: Plugin<VirtualMachines> = definePlugin({
  name: "vm",
  summary: "Runs virtual machines that fail over to a backup node when their node dies.",
  provides: virtualMachines,
  needs: { settings, policy, replication, messenger },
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
    if (Deno.build.os !== "linux" || Deno.build.arch !== "x86_64") {
      throw new MycnetError("config_invalid", "virtual machines need Linux on x86-64");
    }
    const folder = join(nodePaths(settings.stateDir, settings.id).dir, "vms");
    await sweep(folder, (name) => name.endsWith(spareSuffix));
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
    const machines = own(new Machines(environment, replication, messenger));
    own(replication.keep(kind, (spec) => machines.standBy(spec)));
    own(messenger.handle(orderName, async (bytes, { from }) => {
      const wanted = checked(order, fromJson(bytes));
      if (wanted.do !== "status" && from.id !== settings.id) {
        scope.needs.policy.demand(from, "hold", wanted.name);
      }
      return toJson(await machines.obey(wanted));
    }));
    own({ [Symbol.asyncDispose]: () => machines.evacuate() });
    contribute(reloadGuards, { holds: () => machines.isEmpty ? undefined : "virtual machines" });
    contribute(adminRoutes, vmRoutes(machines));
    contribute(metricsSources, {
      category: "failover",
      gauges: ["vms_running", "vms_halted", "vms_standing_by"],
      read: () => machines.metrics(),
    });
    return machines;
  },
});
export default plugin;

/** Removes the files that a killed process left in a folder. */
async function sweep(folder: string, isLeft: (name: string) => boolean): Promise<void> {
  for (const { name } of await Array.fromAsync(Deno.readDir(folder)).catch(() => [])) {
    if (isLeft(name)) await Deno.remove(join(folder, name), { recursive: true });
  }
}

class Machines implements VirtualMachines, AsyncDisposable {
  static {
    bindMethods(this);
  }

  readonly #environment: VmEnvironment;
  readonly #replication: Replication;
  readonly #messenger: Messenger;
  /** This node's replicas, until they are disposed of. */
  readonly #here = new Set<Machine>();
  readonly #preparing = new Set<Promise<Machine>>();

  constructor(environment: VmEnvironment, replication: Replication, messenger: Messenger) {
    this.#environment = environment;
    this.#replication = replication;
    this.#messenger = messenger;
  }

  get isEmpty(): boolean {
    return this.#here.size === 0 && this.#preparing.size === 0;
  }

  async run(given: VmOptions): Promise<void> {
    const options = checked(optionsSchema, given);
    const image = options.image === undefined
      ? undefined
      : await inspectImage(this.#environment.baseDir, options.image);
    const hardware = await chooseHardware(this.#environment, options, image?.bytes ?? 0);
    const machine = await this.#adopt(Machine.prepare(this.#environment, hardware, "boot", image));
    const spec = {
      name: options.name,
      kind,
      bytes: machine.bytes.length,
      details: toJson(hardware),
    };
    try {
      await this.#replication.create(spec, machine, options.backup);
    } catch (error) {
      await machine[Symbol.asyncDispose]();
      throw error;
    }
  }

  async list(): Promise<VmStatus[]> {
    return await Promise.all((await this.#records()).map((it) => this.#describe(it)));
  }

  async status(name: string): Promise<VmStatus> {
    return await this.#describe(await this.#record(name));
  }

  async console(name: string, from: number): Promise<ConsoleOutput> {
    const { primary } = await this.#record(name);
    const [offset, text] = await this.#ask<[number, string]>(primary, {
      name,
      do: "console",
      offset: from,
    });
    return { offset, bytes: Uint8Array.fromBase64(text) };
  }

  async migrate(name: string, to?: string): Promise<void> {
    const { primary } = await this.#record(name);
    if (primary !== to) await this.#ask(primary, { name, do: "migrate", to });
  }

  async failOver(name: string): Promise<void> {
    await this.#record(name);
    await this.#replication.failOver(name);
  }

  async stop(name: string, force = false): Promise<void> {
    const { primary } = await this.#record(name);
    if (!force) await this.#ask(primary, { name, do: "shutdown" });
    await this.#replication.remove(name);
  }

  /** Prepares the backup of another node's machine. */
  async standBy(spec: MemorySpec): Promise<Machine> {
    const hardware = hardwareOf(spec);
    await checkFits(this.#environment, hardware);
    return await this.#adopt(Machine.prepare(this.#environment, hardware, "standby"));
  }

  /** Executes a command on a machine whose primary is this node. */
  async obey(wanted: z.output<typeof order>): Promise<unknown> {
    const machine = [...this.#here].find((it) => it.isPrimary && it.hardware.name === wanted.name);
    if (machine === undefined) {
      throw new MycnetError(
        "unavailable",
        `"${wanted.name}" is migrating, or was lost with its node`,
      );
    }
    switch (wanted.do) {
      case "status":
        return machine.status();
      case "shutdown":
        return await machine.shutDown();
      case "migrate":
        return await machine.migrate(wanted.to);
      case "console": {
        const { offset, bytes } = machine.console(wanted.offset);
        return [offset, bytes.toBase64()];
      }
    }
  }

  metrics(): Record<string, number> {
    const led = [...this.#here].filter((it) => it.isPrimary);
    const running = led.filter((it) => it.status().state === "running").length;
    return {
      vms_running: running,
      vms_halted: led.length - running,
      vms_standing_by: this.#here.size - led.length,
    };
  }

  /** Migrates the machines that are still here when the plugin stops, as in a forced reload. */
  async evacuate(): Promise<void> {
    const migrations = [...this.#here].filter((it) => it.isBacked).map((it) => it.migrate());
    await raceTimeout(this.#environment.host, leaveMs, Promise.allSettled(migrations), () => []);
  }

  async [Symbol.asyncDispose](): Promise<void> {
    await Promise.allSettled(this.#preparing);
    await Promise.all([...this.#here].map((it) => it[Symbol.asyncDispose]()));
  }

  async #adopt(preparing: Promise<Machine>): Promise<Machine> {
    this.#preparing.add(preparing);
    try {
      const machine = await preparing;
      this.#here.add(machine);
      machine.closing.addEventListener("abort", () => {
        machine[Symbol.asyncDispose]().finally(() => this.#here.delete(machine)).catch((error) => {
          this.#environment.host.log.warn(
            "Failed to clean up a virtual machine.",
            errorFields(error),
          );
        });
      });
      return machine;
    } finally {
      this.#preparing.delete(preparing);
    }
  }

  async #records(): Promise<MemoryStatus[]> {
    return (await this.#replication.list()).filter((it) => it.kind === kind);
  }

  async #record(name: string): Promise<MemoryStatus> {
    const records = await this.#records();
    const record = records.find((it) => it.name === name);
    if (record !== undefined) return record;
    const hint = didYouMean(name, records.map((it) => it.name));
    throw new MycnetError("not_found", `unknown virtual machine "${name}"${hint}`, {
      remedy: "`mycnet vm list` lists the virtual machines.",
    });
  }

  async #describe(record: MemoryStatus): Promise<VmStatus> {
    const { name, primary, backup, epoch, status: replication } = record;
    const guest = replication &&
      await this.#ask<GuestStatus>(primary, { name, do: "status" }).catch(() => undefined);
    const memoryBytes = hardwareOf(record).memory;
    return { name, memoryBytes, primary, backup, epoch, guest, replication };
  }

  async #ask<T>(node: string, wanted: z.input<typeof order>): Promise<T> {
    const timeout = timeouts[wanted.do];
    return fromJson(await this.#messenger.request(node, orderName, toJson(wanted), { timeout }));
  }
}
