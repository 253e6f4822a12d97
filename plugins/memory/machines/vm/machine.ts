/**
 * One node's replica of a virtual machine (Cully et al., "Remus", NSDI 2008).
 *
 * The primary pauses the guest when pacer.ts says so, checkpoints the dirty pages, the device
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
import { Buffer } from "node:buffer";
import { decode, encode } from "@mycnet/protocols/codec";
import { z } from "zod";
import {
  Condition,
  type ConsoleOutput,
  errorFields,
  type GuestStatus,
  MycnetError,
  orAborted,
  type Primary,
  type Replica,
  withTimeout,
} from "../../../../core/mod.ts";
import { consoleBytes } from "./console.ts";
import { DiskFile, type DiskSource } from "./disk_file.ts";
import { type Hardware, olderQemuError, type VmEnvironment, warningsOf } from "./hardware.ts";
import { GuestMemory } from "./memory.ts";
import { Pacer } from "./pacer.ts";
import { Qemu } from "./qemu.ts";
import { Rehearsal } from "./rehearsal.ts";

/** How often a waiting checkpoint checks whether it may be taken, in ms. */
const roomCheckMs = 4;
/** How often QEMU is polled while its guest is in use, and otherwise, in ms. */
const busyPollMs = 10;
const idlePollMs = 250;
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
  /** The version of the QEMU that saved `devices`, if any were saved. */
  qemu: z.string().max(20).optional(),
});
type Attachment = z.output<typeof attachment>;
const nothing = { devices: new Uint8Array(), frames: new Uint8Array() };

/** One node's replica of a virtual machine (Cully et al., "Remus", NSDI 2008). */
export class Machine implements Replica {
  readonly hardware: Hardware;
  /** Why this node's QEMU cannot load the guest, once that has shown. */
  loadError: Error | undefined;
  readonly #environment: VmEnvironment;
  readonly #closing = new AbortController();
  readonly #halted = Promise.withResolvers<void>();
  readonly #demand = new Condition();
  /** True while something waits for the next checkpoint. */
  #isWanted = false;
  #diskFile!: DiskFile;
  #memory!: GuestMemory;
  #rehearsal!: Rehearsal;
  #qemu!: Qemu;
  #primary: Primary | undefined;
  /**
   * The attachment of the latest checkpoint. Empty `devices` means that the guest has not booted.
   */
  #last: Attachment = { ...nothing, state: "running", console: 0 };
  /** The number of the last checkpoint that it has received. */
  #received = 0;
  /** The frames of the checkpoint in flight. */
  #unreleased: Uint8Array = nothing.frames;
  /** Why the guest is not on its bridge. */
  #unplugged: string | undefined;
  /** Set while a migration is pending: the next checkpoint is the last one on this node. */
  #leaving: PromiseWithResolvers<void> | undefined;
  #unpublished: readonly string[] = [];
  #failure: string | undefined;
  #leading: Promise<void> | undefined;
  #disposed: Promise<void> | undefined;

  /**
   * Creates a replica that can become primary, either by booting or from the checkpoints that it
   * receives.
   * @param suspended the state that {@linkcode suspend} has returned.
   */
  static async prepare(
    environment: VmEnvironment,
    hardware: Hardware,
    role: "boot" | "standby",
    source: DiskSource,
    suspended?: Uint8Array,
  ): Promise<Machine> {
    const machine = new Machine(environment, hardware);
    await using undo = new AsyncDisposableStack();
    GuestMemory.checkRoom(environment, hardware);
    const owner = { diskWritten: () => machine.checkpointWanted() };
    machine.#diskFile = undo.use(await DiskFile.open(environment, hardware, source));
    machine.#memory = undo.use(new GuestMemory(environment, hardware, machine.#diskFile, owner));
    machine.#rehearsal = new Rehearsal(environment, hardware, machine.#memory);
    machine.#qemu = undo.use(await Qemu.launch(environment, hardware, machine.#memory, role));
    if (suspended !== undefined) machine.applied(0, suspended);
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

  get #isUnbooted(): boolean {
    return this.#last.state === "running" && this.#last.devices.length === 0;
  }

  get qemuVersion(): string {
    return this.#qemu.version;
  }

  /** What an operator must fix on a primary. */
  get problem(): string | undefined {
    const { name } = this.hardware;
    const { state } = this.#last;
    if (state !== "crashed" && state !== "failed") {
      return this.#unplugged && `vm "${name}" ${this.#unplugged}`;
    }
    return `vm "${name}" has ${state}: read its console and status, and run \`mycnet vm start ${name}\``;
  }

  applied(checkpoint: number, attached: Uint8Array): void {
    this.#qemu.gone.throwIfAborted(); // A backup whose standby QEMU has died must be replaced.
    this.#last = attachment.parse(decode(attached));
    this.#received = checkpoint;
    const { state, qemu = this.qemuVersion } = this.#last;
    if (state !== "running" || qemu === this.qemuVersion) return;
    this.loadError ??= olderQemuError(this.hardware.name, qemu, this.qemuVersion);
    if (this.loadError !== undefined) throw this.loadError;
  }

  accessed(): void {
    this.#memory.releaseDiskSoon();
  }

  checkpointWanted(): void {
    this.#isWanted = true;
    this.#demand.changed();
  }

  async settle(epoch: number): Promise<void> {
    const label = { epoch, role: "backup", checkpoint: this.#received } as const;
    await Promise.all([this.#diskFile.keep(label), this.#rehearsal.prepare()]);
  }

  async rehearse(): Promise<void> {
    const { state, devices } = this.#last;
    try {
      if (state === "running") await this.#rehearsal.load(devices);
    } catch (error) {
      if (!this.closing.aborted) this.loadError = error as Error;
      throw error;
    }
    this.#qemu.gone.throwIfAborted();
  }

  /** The disk stays in its file, so only the RAM and the console are saved. */
  async suspend(): Promise<{ length: number; state: Uint8Array } | undefined> {
    await this.#leading;
    if (!this.#diskFile.isKept) return undefined; // An incomplete backup.
    try {
      if (this.#primary !== undefined && this.#last.state === "running") {
        this.#last = await this.#pause();
        this.#memory.takePages(); // Without dirty page tracking, this updates the bytes.
      }
      // A standby cannot boot, so a guest that has never run resumes with a reboot.
      if (this.#isUnbooted) this.#last = { ...this.#last, state: "reset" };
    } finally {
      this.#qemu.kill();
      await this.#diskFile.sync();
    }
    return { length: this.hardware.memory + consoleBytes, state: encode(this.#last) };
  }

  async lead(primary: Primary): Promise<void> {
    const label = { epoch: primary.epoch, role: "primary", checkpoint: this.#received } as const;
    const keeping = this.#diskFile.keep(label);
    // A guest must not write to a disk that is still marked as stopped. A takeover does not wait.
    if (this.#isUnbooted) await orAborted(keeping, primary.signal);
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
    const kept = keeping.catch(failed);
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
    const { unwatched } = this.#memory;
    const notes = [
      this.#failure,
      this.#unplugged && `The guest ${this.#unplugged}.`,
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
      disk: this.#diskFile.path,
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
    else {
      await primary.backed();
      await primary.checkBackup?.();
    }
    primary.signal.throwIfAborted();
    this.checkpointWanted();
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
      await this.#rehearsal[Symbol.asyncDispose]();
      this.#memory[Symbol.dispose]();
      await this.#diskFile[Symbol.asyncDispose]();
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
    this.#unplugged = undefined;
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
    this.#qemu.onWaiting = () => this.checkpointWanted();
    this.#unplugged = this.#qemu.plugIn();
    await (devices.length > 0 ? this.#qemu.restore(devices) : this.#qemu.resume());
    await this.#qemu.release(frames);
    const afterMs = Math.round(this.#environment.host.now() - beganAt);
    this.#log("info", "Guest running on this node.", { epoch: this.#primary!.epoch, afterMs });
    if (this.hardware.network === "user") await this.#publish(this.hardware.publish);
  }

  /** Takes checkpoints until the guest halts. */
  async #run(primary: Primary, deposed: AbortSignal): Promise<void> {
    const { host } = this.#environment;
    const [qemu, memory] = [this.#qemu, this.#memory];
    const signal = AbortSignal.any([deposed, qemu.gone]);
    const pacer = new Pacer(this.hardware, host.now());
    while (this.#last.state === "running") {
      await this.#untilWanted(pacer.latestMs, signal);
      using _polling = qemu.pollProcess(memory, busyPollMs);
      if (host.now() < pacer.earliestMs) await host.sleep(pacer.earliestMs - host.now(), signal);
      await this.#room(primary, signal);
      const pausedAtMs = host.now();
      const last = await this.#pause();
      await this.#room(primary, signal);
      const pages = memory.takePages();
      this.#isWanted = qemu.holdsFrames || qemu.halted !== undefined;
      const acknowledged = orAborted(primary.checkpoint(pages, encode(last)), deposed);
      if (this.#leaving !== undefined) {
        await acknowledged;
        await this.#handOver(primary, deposed);
      }
      // In the same turn as the checkpoint, whose pages are compressed and sent right after it.
      pacer.taken(pages.length, pausedAtMs, host.now());
      await Promise.all([qemu.resume(), acknowledged]);
      primary.paused(qemu.pauseMs);
      this.#last = last;
      memory.console.released = last.console;
      this.#unreleased = nothing.frames;
      this.#unplugged &&= qemu.plugIn();
      await qemu.release(last.frames);
      await this.#publish(this.#unpublished);
    }
  }

  /** Lets the guest run until something waits for a checkpoint, or until a time. */
  async #untilWanted(latestMs: number, signal: AbortSignal): Promise<void> {
    const { host } = this.#environment;
    const isIdle = this.#last.frames.length === 0;
    using _polling = this.#qemu.pollProcess(this.#memory, isIdle ? idlePollMs : busyPollMs);
    using _due = host.after(Math.max(1, latestMs - host.now()), () => this.checkpointWanted());
    await this.#demand.until(() => this.#isWanted, signal);
  }

  /** Stops the guest, and returns its state with all output that has not been released. */
  async #pause(): Promise<Attachment> {
    const { console } = this.#memory;
    const { serial, devices, frames } = await this.#qemu.pause();
    console.append(serial);
    this.#unreleased = Buffer.concat([this.#unreleased, frames]);
    const state = this.#qemu.halted ?? "running";
    return {
      state,
      devices,
      frames: this.#unreleased,
      console: console.written,
      qemu: this.qemuVersion,
    };
  }

  /** Waits while a backup lags or rehearses. */
  async #room(primary: Primary, signal: AbortSignal): Promise<void> {
    while (primary.full) await this.#environment.host.sleep(roomCheckMs, signal);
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
