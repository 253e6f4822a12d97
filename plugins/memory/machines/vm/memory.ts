/**
 * A machine's state apart from its devices, as one range of pages: RAM, console and disk.
 *
 * The RAM is shared with QEMU, and the kernel tracks its dirty pages. Where the kernel cannot, the
 * RAM is compared with a copy, and the copy is replicated. Otherwise a page that changes and
 * changes back between two comparisons could reach a backup that is being filled.
 */
import { join } from "node:path";
import { pageBytes } from "@mycnet/protocols/pages";
import { codeOf, MycnetError, textOf } from "../../../../core/mod.ts";
import { changedPages } from "../../written_pages.ts";
import { consoleBytes, ConsoleRing } from "./console.ts";
import type { Disk } from "./disk.ts";
import { type Hardware, tool, type VmEnvironment } from "./hardware.ts";
import type { Image } from "./image.ts";
import type { Descriptor } from "./linux.ts";
import { type Watch, watchChild } from "./watch.ts";

/** The suffix of a disk file on which no guest has run on this node. */
export const spareSuffix = ".spare";
const ramName = "guest";
/** The space that disks must leave free in their file system. */
const reserveBytes = 256 * 2 ** 20;

/** A guest's RAM, console and disk as one range of replicated pages. */
export class GuestMemory implements AsyncDisposable {
  /** The replicated bytes. */
  bytes: Uint8Array;
  /** The file of the disk, if there is one. */
  diskPath: string | undefined;
  /** Why dirty page tracking is unavailable, so that pages must be compared. */
  unwatched: string | undefined;
  readonly ramFile: Descriptor;
  readonly console: ConsoleRing;
  readonly disk: Disk;
  readonly #environment: VmEnvironment;
  readonly #hardware: Hardware;
  readonly #owned: DisposableStack;
  readonly #ram: Uint8Array;
  /** The files mapped after the RAM (console and disk), and their sizes. */
  readonly #rest: [Descriptor, number][];
  /** The dirty pages of those files. */
  readonly #dirty = new Set<number>();
  #written: Watch | undefined;
  #keepsDisk = false;

  /**
   * Creates zero-filled memory, and copies the image to the disk if one is given.
   * @param isBacked Whether a backup exists, so that disk writes need no sync.
   * @throws `overloaded` if memory or disk space is insufficient.
   */
  static async create(
    environment: VmEnvironment,
    hardware: Hardware,
    isBacked: () => boolean,
    image?: Image,
  ): Promise<GuestMemory> {
    const { memory, diskBytes } = hardware;
    const freeBytes = 1024 *
      Number(/^MemAvailable:\s*(\d+)/m.exec(environment.linux.proc("meminfo"))![1]);
    if (memory > freeBytes) throw noRoom("memory", memory, `${mebibytes(freeBytes)} are free`);
    if (diskBytes === 0) return new GuestMemory(environment, hardware, isBacked, undefined);
    await Deno.mkdir(environment.folder, { recursive: true, mode: 0o700 });
    // Remove the stale disk from when this node was primary, to make room for the current one.
    await Deno.remove(diskPathOf(environment, hardware)).catch(() => {});
    // Check first: a failed attempt would fill the file system that also holds the node's state.
    const room = Math.max(0, environment.linux.freeBytes(environment.folder) - reserveBytes);
    if (diskBytes > room) {
      throw noRoom("image", diskBytes, `${environment.folder} can spare ${mebibytes(room)}`);
    }
    const path = await Deno.makeTempFile({ dir: environment.folder, suffix: spareSuffix });
    try {
      if (image !== undefined) {
        await tool(
          environment,
          "qemu-img",
          "convert",
          "-f",
          image.format,
          "-Oraw",
          "--",
          image.path,
          path,
        );
      }
      return new GuestMemory(environment, hardware, isBacked, path);
    } catch (error) {
      await Deno.remove(path);
      const isFull = ["ENOSPC", "EFBIG", "EDQUOT"].includes(codeOf(error) ?? "");
      throw isFull
        ? noRoom("image", diskBytes, `${environment.folder} has too little free space`)
        : error;
    }
  }

  private constructor(
    environment: VmEnvironment,
    hardware: Hardware,
    isBacked: () => boolean,
    diskPath?: string,
  ) {
    const { linux } = this.#environment = environment;
    const { memory, diskBytes } = this.#hardware = hardware;
    using owned = new DisposableStack();
    this.diskPath = diskPath;
    this.ramFile = owned.use(linux.memoryFile(ramName, memory));
    this.#rest = [[owned.use(linux.memoryFile("console", consoleBytes)), consoleBytes]];
    let synced: Deno.FsFile | undefined;
    if (diskPath !== undefined) {
      synced = owned.use(Deno.openSync(diskPath, { write: true }));
      const file = owned.use(linux.open(diskPath));
      // Allocate now: writing to a mapped hole on a full file system would kill the process.
      linux.call("fallocate", file.fd, 0, 0, diskBytes);
      this.#rest.push([file, diskBytes]);
    }
    const { bytes } = owned.use(linux.map([[this.ramFile, memory], ...this.#rest]));
    const diskAt = memory + consoleBytes;
    const from = (at: number) => (page: number) => void this.#dirty.add(at / pageBytes + page);
    this.bytes = bytes;
    this.#ram = bytes.subarray(0, memory);
    this.console = new ConsoleRing(bytes.subarray(memory, diskAt), from(memory));
    this.disk = {
      bytes: bytes.subarray(diskAt),
      wrote: from(diskAt),
      flush: async () => {
        if (!isBacked()) await synced?.syncData();
      },
    };
    this.#owned = owned.move();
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
    this.bytes = this.#owned.use(linux.map([[copy, this.#ram.length], ...this.#rest])).bytes;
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
    return pages;
  }

  /** Gives the disk file its permanent name, so that it outlives this object. */
  async keepDisk(): Promise<void> {
    if (this.diskPath === undefined) return;
    const path = diskPathOf(this.#environment, this.#hardware);
    this.#keepsDisk = true;
    await Deno.rename(this.diskPath, path);
    this.diskPath = path;
  }

  async [Symbol.asyncDispose](): Promise<void> {
    this.#written?.[Symbol.dispose]();
    this.#owned.dispose();
    if (this.diskPath !== undefined && !this.#keepsDisk) await Deno.remove(this.diskPath);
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

const diskPathOf = ({ folder }: VmEnvironment, { name, id }: Hardware) =>
  join(folder, `${name}-${id}.raw`);
const mebibytes = (bytes: number) => `${Math.round(bytes / 2 ** 20)} MiB`;

function noRoom(field: string, bytes: number, there: string): MycnetError {
  return new MycnetError("overloaded", `${field}: cannot allocate ${mebibytes(bytes)}, ${there}`, {
    remedy: "Request less, free up space, or run the machine on another node.",
  });
}
