/**
 * Proves that this node can load a guest, by loading its last checkpoint into a throwaway QEMU.
 *
 * That QEMU never runs the guest, and maps its RAM copy-on-write. Devices check their state against
 * the RAM, so no checkpoint may arrive during the load. QEMU is started beforehand to keep that short.
 */
import { LazyTimer, MycnetError } from "../../../../core/mod.ts";
import type { Hardware, VmEnvironment } from "./hardware.ts";
import type { GuestMemory } from "./memory.ts";
import { Qemu } from "./qemu.ts";

/** How long a prepared QEMU waits for its use, in ms. */
const unusedMs = 30_000;

/** The rehearsals of one replica. */
export class Rehearsal implements AsyncDisposable {
  readonly #environment: VmEnvironment;
  readonly #hardware: Hardware;
  readonly #memory: GuestMemory;
  readonly #expiry: LazyTimer;
  #prepared: Promise<Qemu> | undefined;

  constructor(environment: VmEnvironment, hardware: Hardware, memory: GuestMemory) {
    this.#environment = environment;
    this.#hardware = hardware;
    this.#memory = memory;
    this.#expiry = new LazyTimer(environment.host, () => void this[Symbol.asyncDispose]());
  }

  /** Starts the QEMU for the next {@linkcode load}. */
  async prepare(): Promise<void> {
    this.#prepared ??= this.#launch();
    this.#expiry.by(this.#environment.host.now() + unusedMs);
    await this.#prepared;
  }

  /** @throws `unavailable` with QEMU's reason. */
  async load(devices: Uint8Array): Promise<void> {
    await using qemu = await (this.#take() ?? this.#launch());
    try {
      await qemu.restore(devices);
    } catch (error) {
      const message = `QEMU cannot load "${this.#hardware.name}": ${await qemu.explain(error)}`;
      throw new MycnetError("unavailable", message, {
        remedy: "Install the build of QEMU that the guest's primary has.",
      });
    }
  }

  /** Ends the prepared QEMU, if any. */
  async [Symbol.asyncDispose](): Promise<void> {
    await this.#take()?.then((it) => it[Symbol.asyncDispose]()).catch(() => {});
  }

  #launch(): Promise<Qemu> {
    return Qemu.launch(this.#environment, this.#hardware, this.#memory, "rehearsal");
  }

  #take(): Promise<Qemu> | undefined {
    const prepared = this.#prepared;
    this.#prepared = undefined;
    this.#expiry[Symbol.dispose]();
    return prepared;
  }
}
