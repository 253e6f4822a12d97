/**
 * One node's replica of a virtual machine (Cully et al., "Remus", NSDI 2008).
 *
 * The primary pauses the guest every few milliseconds, checkpoints the dirty pages, the device
 * state and the outgoing frames, and resumes it. Output is released only when its checkpoint is
 * acknowledged, so the outside world never sees a state that the backup lacks.
 *
 * The backup keeps a QEMU waiting on the memory to which checkpoints are applied. To take over, it
 * loads the last device state and sends the last frames, possibly a second time.
 *
 * If QEMU dies, the primary hands over. If the guest crashes or powers off, it does not, since the
 * guest would do the same on the backup. That state is checkpointed too, and the machine stays for
 * inspection.
 */
import { decode, encode } from "@mycnet/protocols/codec";
import { z } from "zod";
import {
  type ConsoleOutput,
  errorFields,
  type GuestStatus,
  MycnetError,
  orAborted,
  type Primary,
  type Replica,
  withTimeout,
} from "../../../../core/mod.ts";
import { type Hardware, type VmEnvironment, warningsOf } from "./hardware.ts";
import type { Image } from "./image.ts";
import { GuestMemory } from "./memory.ts";
import { Qemu } from "./qemu.ts";

/**
 * The interval before the first checkpoint. It is short because clients have already waited through
 * a takeover.
 */
const firstIntervalMs = 4;
/** The interval between handover attempts, and between checkpoints of a halted guest. */
const intervalMs = 250;
/** How long a guest may catch up after a takeover before the next backup is filled. */
const headStartMs = 200;
/** The timeout of a graceful shutdown. */
const shutdownMs = 60_000;

const bytes = z.custom<Uint8Array>((it) => it instanceof Uint8Array);
/** The data attached to a checkpoint's pages. */
const attachment = z.object({
  state: z.enum(["running", "reset", "off", "crashed", "failed"]),
  devices: bytes,
  frames: bytes,
  /** Total bytes written to the console. */
  console: z.int().min(0),
});
type Attachment = z.output<typeof attachment>;
const nothing = { devices: new Uint8Array(), frames: new Uint8Array() };

/** One node's replica of a virtual machine (Cully et al., "Remus", NSDI 2008). */
export class Machine implements Replica {
  readonly hardware: Hardware;
  readonly #environment: VmEnvironment;
  readonly #closing = new AbortController();
  readonly #halted = Promise.withResolvers<void>();
  #memory!: GuestMemory;
  #qemu!: Qemu;
  #primary: Primary | undefined;
  /**
   * The attachment of the latest checkpoint. Empty `devices` means that the guest has not booted.
   */
  #last: Attachment = { ...nothing, state: "running", console: 0 };
  /** Set while a migration is pending: the next checkpoint is the last one on this node. */
  #leaving: PromiseWithResolvers<void> | undefined;
  #unpublished: readonly string[] = [];
  #failure: string | undefined;
  #leading: Promise<void> | undefined;
  #disposed: Promise<void> | undefined;

  /**
   * Creates a replica that can become primary, either by booting or from the checkpoints that it
   * receives.
   */
  static async prepare(
    environment: VmEnvironment,
    hardware: Hardware,
    role: "boot" | "standby",
    image?: Image,
  ): Promise<Machine> {
    const machine = new Machine(environment, hardware);
    await using undo = new AsyncDisposableStack();
    machine.#memory = undo.use(
      await GuestMemory.create(environment, hardware, () => machine.isBacked, image),
    );
    machine.#qemu = undo.use(await Qemu.launch(environment, hardware, machine.#memory, role));
    environment.signal.throwIfAborted();
    undo.move();
    return machine;
  }

  private constructor(environment: VmEnvironment, hardware: Hardware) {
    this.#environment = environment;
    this.hardware = hardware;
  }

  get bytes(): Uint8Array {
    return this.#memory.bytes;
  }

  /** Aborts when the replica is disposed of. */
  get closing(): AbortSignal {
    return this.#closing.signal;
  }

  get isPrimary(): boolean {
    return this.#primary?.signal.aborted === false;
  }

  get isBacked(): boolean {
    return this.isPrimary && this.#primary!.backup !== undefined;
  }

  applied(_checkpoint: number, attached: Uint8Array): void {
    this.#qemu.gone.throwIfAborted(); // A backup whose standby QEMU has died must be replaced.
    this.#last = attachment.parse(decode(attached));
  }

  async lead(primary: Primary): Promise<void> {
    const { console } = this.#memory;
    console.written = console.released = this.#last.console;
    this.#memory.activate();
    this.#primary = primary;
    const signal = AbortSignal.any([primary.signal, this.closing]);
    const failed = (error: unknown) => {
      if (!signal.aborted) {
        this.#log("error", "Virtual machine error.", errorFields(error));
      }
    };
    const kept = this.#memory.keepDisk().catch(failed);
    this.#leading = this.#lead(primary, signal).catch(failed).then(() => kept).finally(() => {
      this.#leaving?.reject(
        new MycnetError("unavailable", "another node has already taken over"),
      );
    });
    if (this.#last.devices.length > 0) {
      await this.#environment.host.sleep(headStartMs, this.closing);
    }
  }

  status(): GuestStatus {
    const { state } = this.#last;
    const { diskPath, unwatched } = this.#memory;
    const notes = [
      this.#failure,
      state === "crashed" &&
      "The guest kernel panicked, which failover cannot fix. Check its console.",
      state === "running" && this.#qemu.isHeldBack &&
      "The guest writes faster than checkpoints are taken, and is paused until the next one.",
      ...this.#unpublished.map((it) => `${it} is not published yet: the port is unavailable.`),
      unwatched &&
      "Each checkpoint compares all guest memory, which is slow. Dirty page tracking " +
        `requires Linux 6.7, ptrace and userfaultfd (${unwatched}).`,
      ...warningsOf(this.hardware),
    ];
    return {
      state: state === "reset" ? "running" : state,
      disk: diskPath,
      pid: this.#qemu.gone.aborted ? undefined : this.#qemu.pid,
      notes: notes.filter((it) => typeof it === "string"),
    };
  }

  console(offset: number): ConsoleOutput {
    return this.#memory.console.read(offset);
  }

  /** See `VirtualMachines.migrate`. */
  async migrate(to?: string): Promise<void> {
    const primary = this.#primary!;
    if (to !== undefined && to !== primary.backup) await primary.moveBackup(to);
    else await primary.backed();
    primary.signal.throwIfAborted();
    await (this.#leaving ??= Promise.withResolvers()).promise;
  }

  /** Resolves when the guest has halted. @throws `timeout`. */
  async shutDown(): Promise<void> {
    if (!this.#qemu.gone.aborted) await this.#qemu.pressPowerButton();
    const what = "the guest to the power button (--force skips the graceful shutdown)";
    const limit = { host: this.#environment.host, ms: shutdownMs, what, signal: this.closing };
    await withTimeout(limit, (signal) => orAborted(this.#halted.promise, signal));
  }

  [Symbol.asyncDispose](): Promise<void> {
    if (this.#disposed !== undefined) return this.#disposed;
    this.#disposed = Promise.resolve(this.#leading).then(async () => {
      await this.#qemu[Symbol.asyncDispose]();
      await this.#memory[Symbol.asyncDispose]();
    });
    this.#closing.abort(
      new MycnetError("unavailable", `"${this.hardware.name}" is no longer on this node`),
    );
    this.#qemu.kill();
    return this.#disposed;
  }

  async #lead(primary: Primary, signal: AbortSignal): Promise<void> {
    const { host } = this.#environment;
    try {
      while (this.#last.state === "running" || this.#last.state === "reset") {
        await this.#begin();
        await this.#run(primary, signal);
      }
    } catch (error) {
      signal.throwIfAborted();
      await this.#lose(primary, signal, error);
    }
    this.#qemu.kill();
    this.#unpublished = [];
    this.#halted.resolve();
    const { state } = this.#last;
    this.#log(state === "off" ? "info" : "error", "Guest halted.", { state });
    // The disk and the console still need a backup.
    let pages = this.#memory.takeOtherPages();
    while (true) {
      await this.#room(primary, signal);
      await orAborted(primary.checkpoint(pages, encode({ ...this.#last, ...nothing })), signal);
      pages = [];
      if (this.#leaving !== undefined) await this.#handOver(primary, signal);
      await host.sleep(intervalMs, signal);
    }
  }

  async #begin(): Promise<void> {
    if (this.#last.state === "reset") {
      // Reboot in a new process, because a former standby has no firmware to start from.
      await this.#qemu[Symbol.asyncDispose]();
      this.#qemu = await Qemu.launch(this.#environment, this.hardware, this.#memory, "boot");
      this.#memory.activate();
      this.#last = { ...this.#last, ...nothing, state: "running" };
      this.#log("info", "Guest rebooting.");
    }
    const { devices, frames } = this.#last;
    const beganAt = this.#environment.host.now();
    this.#qemu.plugIn();
    await (devices.length > 0 ? this.#qemu.restore(devices) : this.#qemu.resume());
    await this.#qemu.release(frames);
    const afterMs = Math.round(this.#environment.host.now() - beganAt);
    this.#log("info", "Guest running on this node.", { epoch: this.#primary!.epoch, afterMs });
    if (this.hardware.network === "user") await this.#publish(this.hardware.publish);
  }

  /** Takes checkpoints until the guest halts. */
  async #run(primary: Primary, deposed: AbortSignal): Promise<void> {
    const { host } = this.#environment;
    const { interval } = this.hardware;
    const [qemu, memory] = [this.#qemu, this.#memory];
    const signal = AbortSignal.any([deposed, qemu.gone]);
    using _polling = qemu.pollProcess(memory);
    let resumedAt = host.now();
    for (let runMs = firstIntervalMs; this.#last.state === "running"; runMs *= 1.5) {
      runMs = Math.min(runMs, interval);
      await host.sleep(Math.max(1, resumedAt + runMs - host.now()), signal);
      const { serial, ...still } = await qemu.pause();
      await this.#room(primary, signal);
      memory.console.append(serial);
      const last = {
        ...still,
        state: qemu.halted ?? "running",
        console: memory.console.written,
      } as const;
      const acknowledged = orAborted(primary.checkpoint(memory.takePages(), encode(last)), deposed);
      if (this.#leaving !== undefined) {
        await acknowledged;
        await this.#handOver(primary, deposed);
      }
      // In the same turn as the checkpoint, whose pages are compressed and sent right after it.
      resumedAt = host.now();
      await Promise.all([qemu.resume(), acknowledged]);
      primary.paused(qemu.pauseMs);
      this.#last = last;
      memory.console.released = last.console;
      await qemu.release(last.frames);
      await this.#publish(this.#unpublished);
    }
  }

  /** Keeps the guest paused while it writes faster than a backup can be filled. */
  async #room(primary: Primary, signal: AbortSignal): Promise<void> {
    while (primary.full) await this.#environment.host.sleep(firstIntervalMs, signal);
  }

  /**
   * Opens published ports. Those in use are retried, since the former primary may be on the same
   * machine.
   */
  async #publish(rules: readonly string[]): Promise<void> {
    const isOpen = await Promise.all(rules.map((it) => this.#qemu.publish(it)));
    this.#unpublished = rules.filter((_, at) => !isOpen[at]);
  }

  /** Handles the loss of QEMU. No checkpoint may follow while a backup holds the last good one. */
  async #lose(primary: Primary, signal: AbortSignal, error: unknown): Promise<void> {
    const explained = this.#qemu.explain(error).then((reason) => {
      this.#failure = reason;
      this.#log("error", "QEMU process exited.", { reason });
    });
    while (primary.backup !== undefined) {
      await this.#handOver(primary, signal);
      await this.#environment.host.sleep(intervalMs, signal);
    }
    await explained;
    this.#last = { ...this.#last, state: "failed" };
  }

  /**
   * Hands over to the backup. Returns only if that failed, after rejecting any pending migration.
   */
  async #handOver(primary: Primary, signal: AbortSignal): Promise<void> {
    const leaving = this.#leaving;
    this.#leaving = undefined;
    await primary.handOver().then(leaving?.resolve, (error) => leaving?.reject(error));
    signal.throwIfAborted();
  }

  #log(level: "info" | "error", message: string, fields: object = {}): void {
    this.#environment.host.log[level](message, { name: this.hardware.name, ...fields });
  }
}
