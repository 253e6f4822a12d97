/** Implements the commands of `mycnet vm`, by sending orders to the nodes that they concern. */
import {
  bindMethods,
  codeOf,
  type ConsoleOutput,
  didYouMean,
  type GuestStatus,
  type MemoryStatus,
  type Messenger,
  MycnetError,
  type Replication,
  textOf,
  type VirtualMachines,
  type VmOptions,
  type VmStatus,
} from "../../../../core/mod.ts";
import { labelSchema } from "./disk_file.ts";
import type { LocalMachines } from "./local_machines.ts";
import { type FoundDisk, newestDisk } from "./newest_disk.ts";
import {
  fromJson,
  hardwareOf,
  kind,
  type Order,
  orderName,
  orderTimeouts,
  toJson,
} from "./orders.ts";

/** The cluster's virtual machines. */
export class VmCommands implements VirtualMachines {
  static {
    bindMethods(this);
  }

  readonly #local: LocalMachines;
  readonly #replication: Replication;
  readonly #messenger: Messenger;
  readonly #hosts: () => string[];

  /** @param hosts lists the nodes that may have disks, including this one. */
  constructor(
    local: LocalMachines,
    replication: Replication,
    messenger: Messenger,
    hosts: () => string[],
  ) {
    this.#local = local;
    this.#replication = replication;
    this.#messenger = messenger;
    this.#hosts = hosts;
  }

  run(options: VmOptions): Promise<void> {
    return this.#local.run(options);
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
    const record = await this.#record(name);
    if (!force) await this.#ask(record.primary, { name, do: "shutdown" });
    await this.#replication.remove(name);
    if (force && record.status === undefined && !record.lost) return;
    // Without the mark, `start` says that the disk may be outdated.
    const { id } = hardwareOf(record);
    await this.#ask(record.primary, { name, do: "mark-stopped", id }).catch(() => {});
  }

  async start(name: string, force = false): Promise<void> {
    const record = (await this.#records()).find((it) => it.name === name);
    const guest = record && (await this.#describe(record)).guest;
    if (guest?.state === "running") {
      throw new MycnetError("already_exists", `"${name}" is already running`, {
        remedy: `To boot it again, first run \`mycnet vm stop ${name}\`.`,
      });
    }
    const nodes = [record?.primary, record?.backup].filter((it) => it !== undefined);
    const holders = record && { id: hardwareOf(record).id, nodes };
    const disk = newestDisk(name, await this.#findDisks(name), holders, force);
    if (record !== undefined && (guest !== undefined || force)) await this.stop(name, true);
    try {
      // This replaces a record only if its guest is known to be lost.
      await this.#ask(disk.node, { name, do: "boot", id: disk.hardware.id });
    } catch (cause) {
      if (codeOf(cause) !== "already_exists" || record === undefined) throw cause;
      const message = `"${name}" may still be running or suspended on ${nodes.join(" or ")}`;
      const remedy =
        "Start whichever of them is down, and check its health. Or pass --force to give " +
        `up the guest's memory, and boot from the disk on "${disk.node}".`;
      throw new MycnetError("unavailable", message, { cause, remedy });
    }
  }

  async remove(name: string): Promise<void> {
    if ((await this.#records()).some((it) => it.name === name)) {
      throw new MycnetError("conflict", `"${name}" has not been stopped; nothing was changed`, {
        remedy: `Run \`mycnet vm stop ${name}\` first.`,
      });
    }
    const failures: string[] = [];
    const removeOn = (node: string) =>
      this.#ask<boolean>(node, { name, do: "remove-disks" }).catch((error) => {
        if (codeOf(error) !== "unhandled") failures.push(`${node}: ${textOf(error)}`);
      });
    const removed = await Promise.all(this.#hosts().map(removeOn));
    if (failures.length > 0) {
      const message = `disks of "${name}" may be left (${failures.slice(0, 3).join("; ")})`;
      throw new MycnetError("unavailable", message, {
        remedy: "Start those nodes, and try again.",
      });
    }
    if (!removed.includes(true)) {
      throw new MycnetError("not_found", `no node has a disk of "${name}"`);
    }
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

  async #record(name: string): Promise<MemoryStatus> {
    const records = await this.#records();
    const record = records.find((it) => it.name === name);
    if (record !== undefined) return record;
    const hint = didYouMean(name, records.map((it) => it.name));
    throw new MycnetError("not_found", `unknown virtual machine "${name}"${hint}`, {
      remedy: "`mycnet vm list` lists the virtual machines. It omits stopped ones, which " +
        "`mycnet vm start` boots from their disks.",
    });
  }

  async #describe(record: MemoryStatus): Promise<VmStatus> {
    const { name, primary, backup, epoch, status: replication } = record;
    const guest = replication &&
      await this.#ask<GuestStatus>(primary, { name, do: "status" }).catch(() => undefined);
    const memoryBytes = hardwareOf(record).memory;
    return { name, memoryBytes, primary, backup, epoch, guest, replication };
  }

  async #ask<T>(node: string, wanted: Order): Promise<T> {
    const timeout = orderTimeouts[wanted.do];
    return fromJson(
      await this.#messenger.request(node, orderName, toJson(wanted), { timeout }),
    ) as T;
  }
}
