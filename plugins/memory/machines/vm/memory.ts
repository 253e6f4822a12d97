/**
 * A machine's state apart from its devices, as one range of pages: RAM, console and disk.
 *
 * The RAM is shared with QEMU, and the kernel tracks its dirty pages. Where the kernel cannot, the
 * RAM is compared with a copy, and the copy is replicated. Otherwise a page that changes and
 * changes back between two comparisons could reach a backup that is being filled.
 */
import { pageBytes } from "@mycnet/protocols/pages";
import { codeOf, LazyTimer, textOf } from "../../../../core/mod.ts";
import { changedPages } from "../../written_pages.ts";
import { consoleBytes, ConsoleRing } from "./console.ts";
import type { Disk } from "./disk.ts";
import { type DiskFile, mebibytes, noRoom } from "./disk_file.ts";
import type { Hardware, VmEnvironment } from "./hardware.ts";
import type { Descriptor, Mapping } from "./linux.ts";
import { type Watch, watchChild } from "./watch.ts";

const ramName = "guest";
/** How long the disk's pages stay in this process's resident memory after their use, in ms. */
const residentMs = 20;

/** The machine that uses the memory. */
interface MemoryOwner {
  diskWritten(): void;
}

/** A guest's RAM, console and disk as one range of replicated pages. */
export class GuestMemory implements Disposable {
  /** The replicated bytes. */
  bytes: Uint8Array;
  /** Why dirty page tracking is unavailable, so that pages must be compared. */
  unwatched: string | undefined;
  readonly ramFile: Descriptor;
  readonly console: ConsoleRing;
  readonly disk: Disk;
  readonly #environment: VmEnvironment;
  readonly #owned: DisposableStack;
  readonly #ram: Uint8Array;
  /** The files mapped after the RAM (console and disk), and their sizes. */
  readonly #rest: [Descriptor, number][];
  /** The dirty pages of those files. */
  readonly #dirty = new Set<number>();
  readonly #mappings: Mapping[] = [];
  readonly #release: LazyTimer;
  #written: Watch | undefined;

  /** @throws `overloaded` if the RAM does not fit. */
  static checkRoom({ linux }: VmEnvironment, { memory }: Hardware): void {
    const freeBytes = 1024 * Number(/^MemAvailable:\s*(\d+)/m.exec(linux.proc("meminfo"))![1]);
    if (memory > freeBytes) throw noRoom("memory", memory, `${mebibytes(freeBytes)} are free`);
  }

  /** Creates zero-filled RAM, followed by the disk. @throws `overloaded` if the disk does not fit. */
  constructor(
    environment: VmEnvironment,
    hardware: Hardware,
    diskFile: DiskFile,
    owner: MemoryOwner,
  ) {
    const { host, linux } = this.#environment = environment;
    const { memory, diskBytes } = hardware;
    using owned = new DisposableStack();
    this.ramFile = owned.use(linux.memoryFile(ramName, memory));
    this.#rest = [[owned.use(linux.memoryFile("console", consoleBytes)), consoleBytes]];
    if (diskFile.path !== undefined) {
      const file = owned.use(linux.open(diskFile.path));
      allocate(environment, file, diskBytes);
      this.#rest.push([file, diskBytes]);
    }
    const { bytes } = owned.use(this.#map(this.ramFile, memory));
    const diskAt = memory + consoleBytes;
    const markDirty = (at: number, page: number) => void this.#dirty.add(at / pageBytes + page);
    this.bytes = bytes;
    this.#ram = bytes.subarray(0, memory);
    this.console = new ConsoleRing(
      bytes.subarray(memory, diskAt),
      (page) => markDirty(memory, page),
    );
    this.disk = {
      bytes: bytes.subarray(diskAt),
      wrote: (page) => {
        markDirty(diskAt, page);
        owner.diskWritten();
      },
      accessed: () => this.releaseDiskSoon(),
      // Also with a backup, since both nodes can lose power at once.
      flush: () => diskFile.flush(),
    };
    this.#release = owned.use(
      new LazyTimer(host, () => this.#mappings.forEach((it) => it.releaseLast())),
    );
    this.#owned = owned.move();
  }

  /** Call this whenever the disk's bytes are used, or they count towards the node's memory limit. */
  releaseDiskSoon(): void {
    // The bytes are also empty after disposal, when their addresses may belong to something else.
    if (this.disk.bytes.length > 0) this.#release.by(this.#environment.host.now() + residentMs);
  }

  /** The dirty bytes of the disk and the console, which the next checkpoint has to copy. */
  get otherBytes(): number {
    return this.#dirty.size * pageBytes;
  }

  /**
   * Tracks the writes of a new QEMU process whose guest is not running yet, replacing the previous
   * one.
   */
  async watch(pid: number): Promise<void> {
    this.#written?.[Symbol.dispose]();
    this.#written = undefined;
    if (this.unwatched !== undefined) return;
    try {
      if (!this.#environment.config.ptrace) throw new Error("vm.ptrace is false");
      this.#written = await watchChild(this.#environment, pid, ramName, this.#ram.length);
    } catch (error) {
      this.unwatched = textOf(error);
    }
  }

  /** Prepares for a guest to run. Without dirty page tracking, creates the copy to compare with. */
  activate(): void {
    if (this.unwatched === undefined || this.bytes.buffer !== this.#ram.buffer) return;
    const { linux } = this.#environment;
    using copy = linux.memoryFile("copy", this.#ram.length);
    this.bytes = this.#owned.use(this.#map(copy, this.#ram.length)).bytes;
    this.bytes.set(this.#ram);
  }

  /**
   * Returns the pages written since the last call. The guest must be paused. @throws if QEMU has
   * exited.
   */
  takePages(): number[] {
    return (this.#written?.take() ?? this.#compare()).concat(this.takeOtherPages());
  }

  /** Like `takePages`, but without the RAM, so it works without QEMU. */
  takeOtherPages(): number[] {
    const pages = [...this.#dirty];
    this.#dirty.clear();
    if (pages.length > 0) this.releaseDiskSoon();
    return pages;
  }

  [Symbol.dispose](): void {
    this.#written?.[Symbol.dispose]();
    this.#owned.dispose();
  }

  #map(ram: Descriptor, bytes: number): Mapping {
    const mapping = this.#environment.linux.map([[ram, bytes], ...this.#rest]);
    this.#mappings.push(mapping);
    return mapping;
  }

  #compare(): number[] {
    const pages = changedPages(this.#ram, this.bytes);
    for (const page of pages) {
      const at = page * pageBytes;
      this.bytes.set(this.#ram.subarray(at, at + pageBytes), at);
    }
    return pages;
  }
}

/** Allocates a disk now: writing to a mapped hole on a full file system would kill the process. */
function allocate({ linux, folder }: VmEnvironment, file: Descriptor, bytes: number): void {
  try {
    linux.call("fallocate", file.fd, 0, 0, bytes);
  } catch (error) {
    const isFull = ["ENOSPC", "EFBIG", "EDQUOT"].includes(codeOf(error) ?? "");
    throw isFull ? noRoom("image", bytes, `${folder} has too little free space`) : error;
  }
}
