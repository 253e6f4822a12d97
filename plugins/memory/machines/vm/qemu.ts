/**
 * A QEMU process whose output is buffered until it is released.
 *
 * - The node owns the guest's memory and disk.
 * - The serial port is a file that is emptied while the guest is paused, which splits it exactly at
 *   a checkpoint.
 * - A filter redirects outgoing frames to one socket, and injects released frames from another.
 * - Device state is saved with the command meant for Xen, which omits the memory. A standby loads
 *   it as an incoming migration.
 *
 * The kernel kills the process when the node dies. It is also killed if it stops responding.
 */
import { Buffer } from "node:buffer";
import { createHash } from "node:crypto";
import { MycnetError, orAborted, textOf } from "../../../../core/mod.ts";
import { serveDisk } from "./disk.ts";
import { type Hardware, machineTypeOf, qemuVersion, type VmEnvironment } from "./hardware.ts";
import type { Descriptor } from "./linux.ts";
import type { GuestMemory } from "./memory.ts";
import { Monitor, type MonitorEvent } from "./monitor.ts";
import { Pipe } from "./pipe.ts";
import { checkBridge, joinBridge } from "./tap.ts";

/** How long QEMU may take to respond before it is killed. */
const timeoutSeconds = 20;
/** Maximum frame bytes buffered per checkpoint. Further frames are dropped, as by a full switch. */
const maxHeldBytes = 4 * 2 ** 20;
/** A guest that has written this much since a checkpoint is paused until the next. */
const [maxDiskBytes, maxSerialBytes] = [64 * 2 ** 20, 2 ** 20];
const maxFrameBytes = 128 * 1024;
/** A migration ends with a description of its sections in JSON, which may be empty. */
const emptyDescription = Uint8Array.of(6, 0, 0, 0, 2, 0x7b, 0x7d);

/**
 * The prefix of a node's temporary socket folders. The node's own folder may be too long for a
 * socket path.
 */
export function socketsPrefix(folder: string): string {
  return `mycnet-vm-${createHash("sha256").update(folder).digest("hex").slice(0, 10)}-`;
}

/** The options of each use of QEMU. A rehearsal loads a guest, but does not run it. */
const roleOptions = {
  boot: ["-S"],
  standby: ["-incoming", "defer"],
  rehearsal: ["-S", "-incoming", "defer"],
};
type Role = keyof typeof roleOptions;

/** A paused guest's device state, and its output since the previous pause. */
export interface PauseSnapshot {
  readonly devices: Uint8Array;
  readonly serial: Uint8Array;
  /** Length-prefixed frames, in the filter's format. */
  readonly frames: Uint8Array;
}

/** A QEMU process whose output is held back until it is released. */
export class Qemu implements AsyncDisposable {
  /** How the guest halted, if it has. */
  halted: "off" | "crashed" | "reset" | undefined;
  /** The length of the guest's last pause, by QEMU's clock. */
  pauseMs = 0;
  /** True while the guest is paused before its checkpoint because it wrote too much. */
  isHeldBack = false;
  /** Called when something begins to wait for a checkpoint: a frame, or the stopped guest. */
  onWaiting: (() => void) | undefined;
  /** The major and minor version. */
  readonly version: string;
  readonly #environment: VmEnvironment;
  readonly #hardware: Hardware;
  readonly #owned = new AsyncDisposableStack();
  readonly #gone = new AbortController();
  readonly #restored = Promise.withResolvers<void>();
  readonly #serial: Descriptor;
  readonly #devices: Descriptor;
  readonly #tap: string;
  #child: Deno.ChildProcess | undefined;
  #monitor!: Monitor;
  #network!: Pipe;
  #incoming!: Pipe;
  #frames: Uint8Array[] = [];
  #heldBytes = 0;
  #stoppedAt = 0;
  #stderr = "";
  #disposed: Promise<void> | undefined;

  /**
   * Starts a paused QEMU. Call {@linkcode resume} to boot it, or {@linkcode restore} on a standby.
   */
  static async launch(
    environment: VmEnvironment,
    hardware: Hardware,
    memory: GuestMemory,
    role: Role,
  ): Promise<Qemu> {
    const qemu = new Qemu(environment, hardware, await qemuVersion(environment));
    try {
      await qemu.#start(memory, role);
      if (role !== "rehearsal") await memory.watch(qemu.pid);
      return qemu;
    } catch (error) {
      const why = await qemu.explain(error);
      throw error instanceof MycnetError ? error : new MycnetError("unavailable", why, {
        remedy: "Fix the error that QEMU reports.",
      });
    }
  }

  private constructor(environment: VmEnvironment, hardware: Hardware, version: string) {
    this.version = version;
    this.#environment = environment;
    this.#hardware = hardware;
    this.#serial = this.#owned.use(environment.linux.memoryFile("serial"));
    this.#devices = this.#owned.use(environment.linux.memoryFile("devices"));
    this.#tap = `myc${environment.host.id().slice(0, 10)}`;
  }

  get pid(): number {
    return this.#child!.pid;
  }

  /** True if frames wait for the next {@linkcode pause}. */
  get holdsFrames(): boolean {
    return this.#frames.length > 0;
  }

  /** Aborts when the process has exited or is being killed. */
  get gone(): AbortSignal {
    return this.#gone.signal;
  }

  /** Resumes a standby from saved device state. The guest then announces itself to the network. */
  async restore(devices: Uint8Array): Promise<void> {
    const written = this.#incoming.write(devices, emptyDescription);
    await this.#withTimeout(Promise.all([written, this.#restored.promise]));
  }

  /**
   * Polls the process until disposed of, for two purposes:
   *
   * - To detect its death early. Its sockets close only after its memory is freed, 40 ms later at 1
   *   GiB.
   * - To pause a guest that writes faster than its backup receives. Otherwise each checkpoint would
   *   be larger than the last, until both nodes held the whole disk in memory.
   */
  pollProcess(memory: GuestMemory, everyMs: number): Disposable {
    const { host, linux } = this.#environment;
    return host.every(everyMs, () => {
      if (linux.isDying(this.pid)) this.kill(new Error("QEMU exited"));
      if (this.gone.aborted || this.isHeldBack) return;
      this.isHeldBack = memory.otherBytes > maxDiskBytes ||
        linux.call("pread", this.#serial.fd, new Uint8Array(1), 1, maxSerialBytes) > 0;
      if (!this.isHeldBack) return;
      this.#ask("stop").catch((error) => this.kill(error));
      this.onWaiting?.();
    });
  }

  /** Connects the tap device to its bridge, if there is one. Returns why that failed. */
  plugIn(): string | undefined {
    const { host, linux } = this.#environment;
    const { network, bridge } = this.#hardware;
    try {
      if (network === "tap") joinBridge(linux, this.#tap, bridge!, host.randomBytes(5));
    } catch (error) {
      return `cannot join the bridge ${bridge} (${textOf(error)}): create it on this node`;
    }
  }

  /** Forwards a host port on the user network. Returns false if the port is in use. */
  async publish(rule: string): Promise<boolean> {
    const [guestPort, port, address = "127.0.0.1"] = rule.split(":").reverse();
    const line = `hostfwd_add net tcp:${address}:${port}-:${guestPort}`;
    return await this.#ask("human-monitor-command", { "command-line": line }) === "";
  }

  /** Stops the guest. */
  async pause(): Promise<PauseSnapshot> {
    const { linux } = this.#environment;
    await this.#withTimeout(Promise.all([
      this.#monitor.ask("stop"),
      this.#monitor.ask("xen-save-devices-state", { filename: this.#devices.path, live: false }),
    ]));
    const serial = linux.read(this.#serial);
    if (serial.length > 0) linux.call("ftruncate", this.#serial.fd, 0);
    // Frames that are still in the socket go with the next checkpoint: late, but never early.
    const frames = Buffer.concat(this.#frames.splice(0));
    this.#heldBytes = 0;
    return { devices: linux.read(this.#devices), serial, frames };
  }

  /** Resumes the guest, unless it has halted. */
  async resume(): Promise<void> {
    this.isHeldBack = false;
    try {
      if (this.halted === undefined) await this.#ask("cont");
    } catch (error) {
      if (this.halted === undefined) throw error;
    }
  }

  /** Sends buffered frames to the network. */
  async release(frames: Uint8Array): Promise<void> {
    if (frames.length > 0) await this.#withTimeout(this.#network.write(frames));
  }

  /** Asks the guest to shut down. */
  async pressPowerButton(): Promise<void> {
    await this.#ask("system_powerdown");
  }

  /** Kills the process without waiting for it. */
  kill(reason: unknown = new Error("QEMU was killed")): void {
    if (this.gone.aborted) return;
    this.#gone.abort(reason);
    try {
      this.#child?.kill("SIGKILL");
    } catch {
      // It has already exited.
    }
  }

  /** Kills the process, and describes the error together with QEMU's last stderr output. */
  async explain(error: unknown): Promise<string> {
    await this[Symbol.asyncDispose]();
    return [textOf(error), this.#stderr.trim()].filter((it) => it !== "").join(": ");
  }

  [Symbol.asyncDispose](): Promise<void> {
    this.kill();
    return this.#disposed ??= this.#owned.disposeAsync();
  }

  async #start(memory: GuestMemory, role: Role): Promise<void> {
    const { linux } = this.#environment;
    const { diskBytes, network, bridge } = this.#hardware;
    // The sockets have names only until QEMU has connected.
    await using meanwhile = new AsyncDisposableStack();
    const folder = await Deno.makeTempDir({ prefix: socketsPrefix(this.#environment.folder) });
    meanwhile.defer(() => Deno.remove(folder, { recursive: true }));
    const serve = (name: string, by: (pipe: Pipe) => Promise<unknown>) =>
      meanwhile.use(Deno.listen({ transport: "unix", path: `${folder}/${name}` })).accept()
        .then((socket) => void by(new Pipe(this.#owned.use(socket))).catch((it) => this.kill(it)))
        .catch((error) => this.kill(error));
    const connected = Promise.all([
      serve(
        "monitor",
        (pipe) => (this.#monitor = new Monitor(pipe)).listen((it) => this.#handleEvent(it)),
      ),
      serve("held", (pipe) => this.#holdFrames(pipe)),
      serve("released", (pipe) => Promise.resolve(this.#network = pipe)),
      diskBytes > 0 && serve("disk", (pipe) => serveDisk(pipe, memory.disk)),
    ]);
    this.#spawn(this.#options(folder, memory.ramFile.path, role));
    await this.#withTimeout(connected);
    // With "oob", QEMU reads the next command while it executes one, which shortens each pause.
    await this.#ask("qmp_capabilities", { enable: ["oob"] });
    if (network === "tap") checkBridge(linux, this.#tap, bridge!);
    if (role === "boot") return;
    if (role === "rehearsal") {
      const capabilities = [{ capability: "events", state: true }];
      await this.#ask("migrate-set-capabilities", { capabilities });
    }
    const path = `${folder}/incoming`;
    await this.#ask("migrate-incoming", { uri: `unix:${path}` });
    this.#incoming = new Pipe(this.#owned.use(await Deno.connect({ transport: "unix", path })));
  }

  #options(folder: string, ramPath: string, role: Role): string[] {
    const { name, id, memory, cpus, accelerator, network, diskBytes, kernel, initrd, append } =
      this.#hardware;
    const { mac = id } = this.#hardware;
    const machine = machineTypeOf(this.#hardware, this.version);
    const share = role === "rehearsal" ? "off" : "on";
    const sockets = folder.replaceAll(",", ",,");
    const tap = `tap,ifname=${this.#tap},script=no,downscript=no,vnet_hdr=off`;
    const options = [
      ["-name", name],
      ["-machine", `${machine},memory-backend=ram,smm=off,vmport=off`],
      ["-accel", accelerator],
      ["-cpu", "max"],
      ["-smp", String(cpus)],
      ["-object", `memory-backend-file,id=ram,size=${memory},mem-path=${ramPath},share=${share}`],
      // No device may have memory of its own, as a display has: it would not be replicated.
      ["-nodefaults", "-no-user-config", "-display", "none"],
      ["-sandbox", "on,obsolete=deny,elevateprivileges=deny,spawn=deny"],
      ["-global", "migration.send-configuration=off"],
      ["-action", "reboot=shutdown,shutdown=pause,panic=pause"],
      ["-device", "pvpanic"],
      ["-qmp", `unix:${sockets}/monitor`],
      [
        "-chardev",
        `file,id=serial,path=${this.#serial.path},append=on`,
        "-serial",
        "chardev:serial",
      ],
      ["-netdev", `${network === "tap" ? tap : "user"},id=net`],
      ["-device", `virtio-net-pci,netdev=net,romfile=,mac=52${mac.replace(/../g, ":$&")}`],
      ["-chardev", `socket,id=held,path=${sockets}/held`],
      ["-chardev", `socket,id=released,path=${sockets}/released`],
      ["-object", "filter-redirector,id=gate,netdev=net,queue=rx,outdev=held,indev=released"],
      diskBytes > 0 &&
      ["-blockdev", `nbd,node-name=disk,server.type=unix,server.path=${sockets}/disk`],
      diskBytes > 0 && ["-device", "virtio-blk-pci,drive=disk"],
      kernel && ["-kernel", kernel.path],
      initrd && ["-initrd", initrd.path],
      append && ["-append", append],
      roleOptions[role],
    ];
    return options.flatMap((it) => it || []);
  }

  #spawn(options: readonly string[]): void {
    const { baseDir, config } = this.#environment;
    const child = this.#child = new Deno.Command("setpriv", {
      args: ["--pdeathsig", "KILL", "--", config.qemu, ...options],
      cwd: baseDir,
      detached: true, // Ctrl-C must reach only the node, which then moves or suspends the guest.
      stdin: "null",
      stdout: "null",
      stderr: "piped",
    }).spawn();
    const ended = (async () => {
      for await (const text of child.stderr.pipeThrough(new TextDecoderStream())) {
        this.#stderr = (this.#stderr + text).slice(-1000);
      }
      await child.status;
      this.kill(new Error("QEMU exited"));
    })();
    this.#owned.defer(() => ended);
  }

  #handleEvent({ event, data, timestamp }: MonitorEvent): void {
    const at = timestamp.seconds * 1000 + timestamp.microseconds / 1000;
    if (event === "STOP") this.#stoppedAt = at;
    else if (event === "RESUME") {
      if (this.#stoppedAt > 0) this.pauseMs = Math.max(0, at - this.#stoppedAt);
      this.#restored.resolve();
    } else if (event === "MIGRATION" && data?.status === "completed") this.#restored.resolve();
    else if (event === "GUEST_PANICKED") this.halted ??= "crashed";
    else if (event === "SHUTDOWN" && data?.reason === "guest-shutdown") this.halted ??= "off";
    else if (event === "SHUTDOWN" && data?.reason === "guest-reset") this.halted ??= "reset";
    if (this.halted !== undefined) this.onWaiting?.();
  }

  async #holdFrames(pipe: Pipe): Promise<never> {
    while (true) {
      const head = Buffer.from(await pipe.read(4));
      const length = head.readUInt32BE();
      if (length > maxFrameBytes) {
        throw new Error(`QEMU sent an oversized frame of ${length} bytes`);
      }
      const frame = await pipe.read(length);
      this.#heldBytes += head.length + length;
      if (this.#heldBytes <= maxHeldBytes) this.#frames.push(Buffer.concat([head, frame]));
      this.onWaiting?.();
    }
  }

  #ask(command: string, args?: object): Promise<unknown> {
    return this.#withTimeout(this.#monitor.ask(command, args));
  }

  async #withTimeout<T>(work: Promise<T>): Promise<T> {
    // Count ticks instead of elapsed time, so that a pause of this process does not count against
    // QEMU.
    let seconds = 0;
    using _beat = this.#environment.host.every(1000, () => {
      if (++seconds >= timeoutSeconds) {
        this.kill(new Error(`QEMU did not respond for ${seconds} s`));
      }
    });
    return await orAborted(work, this.gone);
  }
}
