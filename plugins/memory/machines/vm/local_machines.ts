/** This node's replicas of virtual machines, and the disks that it keeps. */
import {
  errorFields,
  type HealthReport,
  type MemorySpec,
  MycnetError,
  raceTimeout,
  type Replication,
  untilAborted,
  type VmOptions,
} from "../../../../core/mod.ts";
import {
  type DiskLabel,
  type DiskSource,
  guestIdOf,
  labelsOf,
  markStopped,
  removeDisks,
} from "./disk_file.ts";
import {
  checked,
  checkFits,
  chooseHardware,
  fitToNode,
  type Hardware,
  optionsSchema,
  qemuVersion,
  type VmEnvironment,
} from "./hardware.ts";
import { inspectImage } from "./image.ts";
import { Machine } from "./machine.ts";
import { hardwareOf, kind, type Order, toJson } from "./orders.ts";

/** How long the stopping plugin waits for its machines to migrate. Then they fail over. */
const leaveMs = 5000;
/** How long a removed machine may take to learn of that, in ms. */
const removalMs = 10_000;
/** How long a guest that this node could not load is refused without another copy, in ms. */
const refusalMs = 60_000;

interface Refusal {
  readonly error: Error;
  readonly qemuVersion: string;
  readonly untilMs: number;
}

/** Creates this node's machines, and executes commands on them. */
export class LocalMachines implements AsyncDisposable {
  readonly #environment: VmEnvironment;
  readonly #replication: Replication;
  /** This node's replicas, until they are disposed of. */
  readonly #here = new Set<Machine>();
  readonly #preparing = new Set<Promise<Machine>>();
  /** By guest id. */
  readonly #refusals = new Map<string, Refusal>();

  constructor(environment: VmEnvironment, replication: Replication) {
    this.#environment = environment;
    this.#replication = replication;
  }

  get isEmpty(): boolean {
    return this.#here.size === 0 && this.#preparing.size === 0;
  }

  /** Lists this node's complete disks. */
  disks(): Promise<DiskLabel[]> {
    return labelsOf(this.#environment);
  }

  /** True while this node is a guest's primary or backup. */
  holds(name: string): boolean {
    return this.#here.values().some((it) => it.hardware.name === name);
  }

  async run(given: VmOptions): Promise<void> {
    const options = checked(optionsSchema, given);
    const image = options.image === undefined
      ? undefined
      : await inspectImage(this.#environment.baseDir, options.image);
    const hardware = await chooseHardware(this.#environment, options, image?.bytes ?? 0);
    // A guest that continues from a copy of its own disk keeps its address.
    const formerId = image && guestIdOf(options.name, image.path);
    const former = await this.#findLabel(options.name, formerId);
    const mac = former?.hardware.mac ?? formerId;
    const onDemand = given.interval === undefined;
    await this.#boot({ ...hardware, mac, onDemand }, image ?? "blank", options.backup);
  }

  /** Prepares the backup of another node's machine, or a machine that resumes from its `state`. */
  async standBy(spec: MemorySpec, state?: Uint8Array): Promise<Machine> {
    const environment = this.#environment;
    const hardware = hardwareOf(spec);
    const version = await qemuVersion(environment);
    this.#checkRefusals(hardware, version);
    await checkFits(environment, hardware, version);
    const source = state === undefined ? "blank" : "kept";
    return await this.#adopt(Machine.prepare(environment, hardware, "standby", source, state));
  }

  async obey(order: Order): Promise<unknown> {
    const environment = this.#environment;
    const { name } = order;
    switch (order.do) {
      case "status":
        return this.#primaryOf(name).status();
      case "shutdown":
        return await this.#primaryOf(name).shutDown();
      case "migrate":
        return await this.#primaryOf(name).migrate(order.to);
      case "console": {
        const { offset, bytes } = this.#primaryOf(name).console(order.offset);
        return [offset, bytes.toBase64()];
      }
      case "list-disks":
        return await labelsOf(environment, name);
      case "remove-disks":
        await this.#untilGone(name);
        return await removeDisks(environment, name, order.spared);
      case "mark-stopped":
        await this.#untilGone(name);
        return await markStopped(environment, await this.#labelOf(name, order.id));
      case "boot": {
        await this.#untilGone(name);
        const { hardware } = await this.#labelOf(name, order.id);
        return await this.#boot(await fitToNode(environment, hardware), "kept");
      }
    }
  }

  health(): HealthReport {
    const reasons = [...this.#here].filter((it) => it.isPrimary).flatMap((it) => it.problem ?? []);
    if (reasons.length === 0) return { status: "healthy" };
    return { status: "degraded", reason: reasons.slice(0, 3).join("; ") };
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

  async #boot(hardware: Hardware, source: DiskSource, backup?: string): Promise<void> {
    await using undo = new AsyncDisposableStack();
    const preparing = Machine.prepare(this.#environment, hardware, "boot", source);
    const machine = undo.use(await this.#adopt(preparing));
    const { name } = hardware;
    const spec = { name, kind, bytes: machine.bytes.length, details: toJson(hardware) };
    await this.#replication.create(spec, machine, backup);
    undo.move();
  }

  #primaryOf(name: string): Machine {
    const machine = [...this.#here].find((it) => it.isPrimary && it.hardware.name === name);
    if (machine !== undefined) return machine;
    throw new MycnetError("unavailable", `"${name}" is migrating, or was lost with its node`);
  }

  async #findLabel(name: string, id: string | undefined): Promise<DiskLabel | undefined> {
    return (await labelsOf(this.#environment, name)).find((it) => it.hardware.id === id);
  }

  async #labelOf(name: string, id: string): Promise<DiskLabel> {
    const label = await this.#findLabel(name, id);
    if (label !== undefined) return label;
    throw new MycnetError("not_found", `${this.#environment.folder} has no disk of "${name}"`);
  }

  /** Waits until a removed machine has let go of its disk. @throws `already_exists`. */
  async #untilGone(name: string): Promise<void> {
    for (const machine of [...this.#here].filter((it) => it.hardware.name === name)) {
      await raceTimeout(this.#environment.host, removalMs, untilAborted(machine.closing), () => {
        throw new MycnetError("already_exists", `"${name}" is still using its disk`);
      });
      await machine[Symbol.asyncDispose]();
    }
  }

  #checkRefusals({ id }: Hardware, version: string): void {
    const nowMs = this.#environment.host.now();
    for (const [guest, it] of this.#refusals) {
      if (it.untilMs <= nowMs || it.qemuVersion !== version) this.#refusals.delete(guest);
    }
    const refusal = this.#refusals.get(id);
    if (refusal !== undefined) throw refusal.error;
  }

  #noteRefusal({ hardware, loadError: error, qemuVersion }: Machine): void {
    if (error === undefined) return;
    const untilMs = this.#environment.host.now() + refusalMs;
    this.#refusals.set(hardware.id, { error, qemuVersion, untilMs });
  }

  async #adopt(preparing: Promise<Machine>): Promise<Machine> {
    this.#preparing.add(preparing);
    try {
      const machine = await preparing;
      this.#here.add(machine);
      machine.closing.addEventListener("abort", () => {
        this.#noteRefusal(machine);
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
}
