/** Implements the commands of `mycnet vm`, by sending orders to the nodes that they concern. */
import {
  bindMethods,
  codeOf,
  type ConsoleOutput,
  didYouMean,
  type MemoryStatus,
  type Messenger,
  MycnetError,
  type Replication,
  textOf,
  type VirtualMachines,
  type VmOptions,
  type VmStatus,
} from "../../../../core/mod.ts";
import { guestIdOf, labelSchema } from "./disk_file.ts";
import { checked, type Hardware, optionsSchema } from "./hardware.ts";
import type { LocalMachines } from "./local_machines.ts";
import {
  consoleSchema,
  fromJson,
  guestStatusOf,
  hardwareOf,
  kind,
  type Order,
  orderName,
  orderTimeouts,
  toJson,
} from "./orders.ts";
import {
  type FoundDisk,
  newestFirst,
  type StopRecord,
  type StopRecords,
  supersedes,
} from "./stop_records.ts";

/** What the records say of a guest. */
interface Guest {
  readonly hardware: Hardware;
  /** The nodes whose disks are current, best first. */
  readonly nodes: readonly string[];
  /** Undefined if it is stopped. */
  readonly memory?: MemoryStatus;
}

/** The cluster's virtual machines. */
export class VmCommands implements VirtualMachines {
  static {
    bindMethods(this);
  }

  readonly #local: LocalMachines;
  readonly #replication: Replication;
  readonly #stops: StopRecords;
  readonly #messenger: Messenger;
  readonly #hosts: () => string[];

  /** @param hosts lists the nodes that may have disks, including this one. */
  constructor(
    local: LocalMachines,
    replication: Replication,
    stops: StopRecords,
    messenger: Messenger,
    hosts: () => string[],
  ) {
    this.#local = local;
    this.#replication = replication;
    this.#stops = stops;
    this.#messenger = messenger;
    this.#hosts = hosts;
  }

  async run(options: VmOptions): Promise<void> {
    const { name, image = "" } = checked(optionsSchema, options);
    const guest = await this.#lookUp(name, await this.#findDisks(name));
    const continues = guest?.hardware.id === guestIdOf(name, image);
    if (guest !== undefined && guest.hardware.diskBytes > 0 && !continues) {
      throw new MycnetError("already_exists", `virtual machine "${name}" already exists`, {
        remedy:
          `If it is stopped or lost, \`mycnet vm start ${name}\` boots it from its disk. To ` +
          "replace it, run `mycnet vm stop` and `mycnet vm remove` first.",
      });
    }
    await this.#local.run(options);
  }

  async list(): Promise<VmStatus[]> {
    const records = await this.#records();
    const isStopped = ({ hardware }: StopRecord) =>
      !records.some((it) => it.name === hardware.name);
    const stopped = (await this.#stops.all()).filter(isStopped).map(describeStopped);
    const others = await Promise.all(records.map((it) => this.#describe(it)));
    return [...others, ...stopped].sort((a, b) => a.name < b.name ? -1 : 1);
  }

  async status(name: string): Promise<VmStatus> {
    const found = await this.#find(name);
    return "hardware" in found ? describeStopped(found) : await this.#describe(found);
  }

  async console(name: string, from: number): Promise<ConsoleOutput> {
    const { primary } = await this.#record(name);
    const order = { name, do: "console", offset: from } as const;
    const [offset, text] = consoleSchema.parse(await this.#ask(primary, order));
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
    const record = await this.#record(name);
    if (!force) await this.#ask(record.primary, { name, do: "shutdown" });
    const hardware = hardwareOf(record);
    // First, so that the guest is never without a record.
    await this.#stops.put({ hardware, epoch: record.epoch, node: record.primary });
    await this.#replication.remove(name);
    if (force && record.status === undefined && !record.lost) return;
    // This syncs the disk, and marks it as the one to boot from.
    await this.#ask(record.primary, { name, do: "mark-stopped", id: hardware.id }).catch(() => {});
  }

  async start(name: string, force = false): Promise<void> {
    const disks = await this.#findDisks(name);
    const guest = await this.#lookUp(name, disks);
    const record = guest?.memory;
    const state = record && (await this.#describe(record)).guest?.state;
    if (state === "running") {
      throw new MycnetError("already_exists", `"${name}" is already running`, {
        remedy: `To boot it again, first run \`mycnet vm stop ${name}\`.`,
      });
    }
    const disk = bootDisk(name, guest, disks, force);
    if (record !== undefined && (state !== undefined || force)) await this.stop(name, true);
    try {
      // This replaces a record only if its guest is known to be lost.
      await this.#ask(disk.node, { name, do: "boot", id: disk.hardware.id });
    } catch (cause) {
      if (codeOf(cause) !== "already_exists" || record === undefined) throw cause;
      const nodes = guest!.nodes.join(" or ");
      const message = `"${name}" may still be running or suspended on ${nodes}`;
      const remedy =
        "Start whichever of them is down, and check its health. Or pass --force to give " +
        `up the guest's memory, and boot from the disk on "${disk.node}".`;
      throw new MycnetError("unavailable", message, { cause, remedy });
    }
  }

  async remove(name: string): Promise<void> {
    const disks = await this.#findDisks(name);
    const guest = await this.#lookUp(name, disks);
    if (guest?.memory !== undefined) {
      throw new MycnetError("conflict", `"${name}" has not been stopped; nothing was changed`, {
        remedy: `Run \`mycnet vm stop ${name}\` first.`,
      });
    }
    // Disks from release 7 may belong to an earlier guest of the same name.
    const namesakes = disks.filter((it) => macOf(it.hardware) !== macOf(guest!.hardware));
    const spared = namesakes.map((it) => it.hardware.id);
    const failures: string[] = [];
    const removeOn = (node: string) =>
      this.#ask(node, { name, do: "remove-disks", spared }).catch((error) => {
        if (codeOf(error) !== "unhandled") failures.push(`${node}: ${textOf(error)}`);
      });
    const removed = await Promise.all(this.#hosts().map(removeOn));
    if (failures.length > 0) {
      const message = `disks of "${name}" may be left (${failures.slice(0, 3).join("; ")})`;
      throw new MycnetError("unavailable", message, {
        remedy: "Start those nodes or remove them, and try again.",
      });
    }
    if (guest === undefined && !removed.includes(true)) {
      throw new MycnetError("not_found", `no node has a disk of "${name}"`);
    }
    await this.#stops.delete(name);
    await this.#stops.reconcile(name, namesakes);
  }

  /** Gives a record to the guests that have a disk here, and were ended without one. */
  async adoptDisks(): Promise<void> {
    const idle = (await this.#local.disks()).filter((it) => !this.#local.holds(it.hardware.name));
    if (idle.length === 0) return;
    const running = new Set((await this.#records()).map((it) => it.name));
    const stopped = new Map((await this.#stops.all()).map((it) => [it.hardware.name, it]));
    const unrecorded = idle.filter((it) => supersedes(it, stopped.get(it.hardware.name)));
    for (const name of new Set(unrecorded.map((it) => it.hardware.name)).difference(running)) {
      await this.#lookUp(name, await this.#findDisks(name));
    }
  }

  /** @throws `conflict` if this node has the disk from which a stopped or lost guest would boot. */
  async checkCanLeave(self: string): Promise<void> {
    const disks = (await this.#local.disks()).filter((it) => it.hardware.diskBytes > 0);
    for (const name of new Set(disks.map((it) => it.hardware.name))) {
      if (this.#local.holds(name)) continue; // Replication moves it.
      const guest = await this.#lookUp(name, await this.#findDisks(name));
      if (guest === undefined || guest.memory?.status !== undefined) continue;
      if (guest.nodes.length > 0 && !guest.nodes.includes(self)) continue;
      const message =
        `"${self}" has the disk of virtual machine "${name}", which is not running. ` +
        `Run \`mycnet vm start ${name}\` so that it can move, or delete it with \`mycnet vm remove\``;
      throw new MycnetError("conflict", message);
    }
  }

  /** @param disks those of that name, which may correct its stop record. */
  async #lookUp(name: string, disks: readonly FoundDisk[]): Promise<Guest | undefined> {
    const memory = (await this.#records()).find((it) => it.name === name);
    if (memory !== undefined) {
      const nodes = [memory.primary, memory.backup].filter((it) => it !== undefined);
      return { hardware: hardwareOf(memory), nodes, memory };
    }
    const stopped = await this.#stops.reconcile(name, disks);
    return stopped && { hardware: stopped.hardware, nodes: stopped.node ? [stopped.node] : [] };
  }

  /** Lists the disks on the nodes that answer. */
  async #findDisks(name: string): Promise<FoundDisk[]> {
    const disksOn = async (node: string): Promise<FoundDisk[]> => {
      const labels = labelSchema.array().parse(await this.#ask(node, { name, do: "list-disks" }));
      return labels.map((it) => ({ ...it, node }));
    };
    return (await Promise.all(this.#hosts().map((it) => disksOn(it).catch(() => [])))).flat();
  }

  async #records(): Promise<MemoryStatus[]> {
    return (await this.#replication.list()).filter((it) => it.kind === kind);
  }

  async #find(name: string): Promise<MemoryStatus | StopRecord> {
    const records = await this.#records();
    const record = records.find((it) => it.name === name);
    if (record !== undefined) return record;
    const stops = await this.#stops.all();
    const stopped = stops.find((it) => it.hardware.name === name);
    if (stopped !== undefined) return stopped;
    const hint = didYouMean(
      name,
      [...records, ...stops.map((it) => it.hardware)].map((it) => it.name),
    );
    throw new MycnetError("not_found", `unknown virtual machine "${name}"${hint}`, {
      remedy: "`mycnet vm list` lists the virtual machines.",
    });
  }

  /** @throws `not_found`, also for a stopped guest. */
  async #record(name: string): Promise<MemoryStatus> {
    const found = await this.#find(name);
    if (!("hardware" in found)) return found;
    throw new MycnetError("not_found", `virtual machine "${name}" is stopped`, {
      remedy: `\`mycnet vm start ${name}\` boots it from its disk.`,
    });
  }

  async #describe(record: MemoryStatus): Promise<VmStatus> {
    const { name, primary, backup, epoch, status: replication } = record;
    const guest = replication &&
      await this.#ask(primary, { name, do: "status" }).then(guestStatusOf).catch(() => undefined);
    const memoryBytes = hardwareOf(record).memory;
    const status = { name, memoryBytes, primary, backup, epoch, guest, replication };
    return record.lost ? { ...status, inactive: "lost" } : status;
  }

  async #ask(node: string, wanted: Order): Promise<unknown> {
    const timeout = orderTimeouts[wanted.do];
    return fromJson(await this.#messenger.request(node, orderName, toJson(wanted), { timeout }));
  }
}

function describeStopped({ hardware, epoch, node = "" }: StopRecord): VmStatus {
  const { name, memory: memoryBytes } = hardware;
  const absent = { backup: undefined, guest: undefined, replication: undefined };
  return { name, memoryBytes, primary: node, epoch, inactive: "stopped", ...absent };
}

/** A guest that continues from a copy of its disk gets a new id, and keeps this. */
function macOf({ mac, id }: Hardware): string {
  return mac ?? id;
}

/** @throws `not_found`; `unavailable` if a newer disk may exist, unless `force` is set. */
function bootDisk(
  name: string,
  guest: Guest | undefined,
  found: readonly FoundDisk[],
  force: boolean,
): FoundDisk {
  const disks = found.filter((it) => it.hardware.id === guest?.hardware.id).sort(newestFirst);
  if (guest === undefined || disks.length === 0) {
    throw new MycnetError("not_found", `no reachable node has a disk of "${name}"`, {
      remedy: "Start the nodes that ran it.",
    });
  }
  const current = disks.find((it) => guest.nodes.includes(it.node));
  if (current !== undefined || force) return current ?? disks[0];
  const message = `the newest reachable disk of "${name}", on "${disks[0].node}", may be outdated`;
  const last = guest.nodes.join(" or ") || "the node that ran it last";
  throw new MycnetError("unavailable", message, {
    remedy: `Start ${last}, or pass --force to boot from this disk and lose any later writes.`,
  });
}
