/**
 * The persistent state of a simulated machine: its disk, and the store plugin on it.
 *
 * The disk survives crashes and restarts. Operations run one at a time, and take virtual time that
 * grows with the bytes that they make durable. After a crash:
 *
 * - A random prefix of the unsynced appended bytes survives, so readers see torn records.
 * - A file replacement that was in flight has happened completely or not at all.
 * - A random subset of the sectors of an interrupted or failed in-place write is on disk. The
 *   others read as written until the machine loses its page cache, unless they are written again. A
 *   later sync does not save them, as on Linux.
 */
import {
  bindMethods,
  codeOf,
  type FilePart,
  MycnetError,
  type Plugin,
  type ReservedFile,
  type Store,
  store,
  storeLimits,
} from "../core/mod.ts";
import { SimDatabases } from "./databases.ts";
import type { Random } from "./random.ts";
import type { Loop, Scheduler } from "./scheduler.ts";

/** How long operations take, in ms. */
const quickMs = 0.05;
const durableMs = 2;
/** Replacing a file syncs a temporary one, renames it, and syncs the folder. */
const replaceMs = 3 * durableMs;
/** The speed of durable writes: 100 MB/s. */
const bytesPerMs = 100_000;
/** The capacity of a disk. */
export const maxDiskBytes: number = 256 * 1024 * 1024;
/** The maximum number of queued operations. */
const maxWaiting = 4096;
/** The unit that a disk writes atomically. */
const sectorBytes = 512;

interface File {
  bytes: Uint8Array;
  /** The number of bytes that survive any crash. */
  synced: number;
  /** Sectors that may not be on disk, by offset, with their previous contents. */
  readonly unsure: Map<number, Uint8Array>;
}

/** The state that the nodes of one machine share. */
interface Device {
  full: boolean;
  freeBytes?: number | undefined;
  failing: boolean;
  delayMs: number;
  readonly databases: SimDatabases[];
}

/** The files of a disk, with their synced and unsynced contents. */
class Files {
  readonly #files = new Map<string, File>();
  readonly #device: Device;

  constructor(device: Device) {
    this.#device = device;
  }

  get names(): string[] {
    return [...this.#files.keys()].sort();
  }

  read(name: string, part?: FilePart): Uint8Array | undefined {
    const bytes = this.#files.get(name)?.bytes;
    return part === undefined
      ? bytes?.slice()
      : bytes?.slice(part.offset, part.offset + part.length);
  }

  sizeOf(name: string): number {
    return this.#files.get(name)?.bytes.length ?? 0;
  }

  unsyncedBytes(name: string): number {
    return this.sizeOf(name) - (this.#files.get(name)?.synced ?? 0);
  }

  replace(name: string, bytes: Uint8Array): void {
    this.#checkRoom(name, 0, bytes.length);
    this.#files.set(name, { bytes, synced: bytes.length, unsure: new Map() });
  }

  append(name: string, added: Uint8Array): void {
    const file = this.#files.get(name);
    const present = this.sizeOf(name);
    this.#checkRoom(name, present, added.length);
    if (file === undefined) {
      this.#files.set(name, { bytes: added, synced: 0, unsure: new Map() });
    } else if (added.length > 0) {
      const joined = new Uint8Array(present + added.length);
      joined.set(file.bytes);
      joined.set(added, present);
      file.bytes = joined;
    }
  }

  sync(name: string): void {
    const file = this.#files.get(name);
    if (file !== undefined) file.synced = file.bytes.length;
  }

  remove(name: string): void {
    this.#files.delete(name);
  }

  /** Writes in place. Unless `durable`, a crash keeps a random subset of the sectors. */
  overwrite(name: string, offset: number, bytes: Uint8Array, durable: boolean): void {
    const file = this.#files.get(name);
    if (file === undefined) return; // Removed while it was open.
    const first = offset - offset % sectorBytes;
    for (let at = first; at < offset + bytes.length; at += sectorBytes) {
      if (durable) file.unsure.delete(at);
      else if (!file.unsure.has(at)) file.unsure.set(at, file.bytes.slice(at, at + sectorBytes));
    }
    file.bytes.set(bytes, offset);
  }

  /** Simulates the loss of the page cache. */
  crash(random: Random, note: (line: string) => void): void {
    for (const [name, file] of this.#files) {
      for (const [at, before] of file.unsure) {
        if (random.chance(0.5)) file.bytes.set(before, at);
      }
      file.unsure.clear();
      const unsynced = file.bytes.length - file.synced;
      if (unsynced === 0) continue;
      const kept = file.synced + random.below(unsynced + 1);
      note(`disk ${name} keeps ${kept} of ${file.bytes.length} bytes`);
      file.bytes = file.bytes.slice(0, kept);
      file.synced = kept;
    }
  }

  #checkRoom(name: string, present: number, added: number): void {
    const size = present + added;
    if (size > storeLimits.maxFileBytes) {
      throw new MycnetError("too_large", `${name} would grow to ${size} bytes`);
    }
    let others = 0;
    for (const [other, { bytes }] of this.#files) if (other !== name) others += bytes.length;
    if ((!this.#device.full || added === 0) && others + size <= maxDiskBytes) return;
    throw new MycnetError("unavailable", `${name} cannot be written: no space left on the disk`);
  }
}

interface Operation {
  readonly run: () => void;
  readonly takesMs: number;
  /** Applies the partial effect of the operation at a crash. Must not throw. */
  readonly torn: () => void;
}

/** The effect of a store operation. */
interface Effect<T> {
  readonly takesMs: number;
  readonly run: () => T;
  /** Applies the partial effect of an interrupted operation. */
  readonly torn?: () => void;
  /** True for a read, which succeeds even while the disk is failing. */
  readonly reads?: boolean;
}

/** Not a member of {@linkcode SimDisk}, whose members are public. */
const diskDatabases = new WeakMap<SimDisk, SimDatabases>();

/** Returns the databases on a disk. */
export function databasesOn(disk: SimDisk): SimDatabases {
  return diskDatabases.getOrInsertComputed(disk, () => new SimDatabases());
}

/** A node's simulated disk. Nodes on one machine have their own files, and share the faults. */
export class SimDisk {
  static {
    bindMethods(this);
  }

  readonly #scheduler: Scheduler;
  readonly #random: Random;
  readonly #device: Device;
  readonly #files: Files;
  readonly #note: (line: string) => void;
  #waiting: Operation[] = [];

  /** Creates an empty disk, or an empty folder on the same device as `neighbour`. */
  constructor(
    scheduler: Scheduler,
    random: Random,
    note: (line: string) => void,
    neighbour?: SimDisk,
  ) {
    this.#scheduler = scheduler;
    this.#random = random;
    this.#note = note;
    this.#device = neighbour === undefined
      ? { full: false, failing: false, delayMs: 0, databases: [] }
      : neighbour.#device;
    this.#files = new Files(this.#device);
    this.#device.databases.push(databasesOn(this));
    databasesOn(this).setFull(this.full);
    databasesOn(this).setFreeBytes(this.freeBytes);
  }

  /** While true, writes reject with `unavailable` and may be partially applied. */
  get failing(): boolean {
    return this.#device.failing;
  }
  set failing(failing: boolean) {
    this.#device.failing = failing;
  }

  /** Extra latency for each new operation, in ms. */
  get delayMs(): number {
    return this.#device.delayMs;
  }
  set delayMs(delayMs: number) {
    this.#device.delayMs = delayMs;
  }

  /** While true, growing a file fails with `unavailable`, and a database with SQLITE_FULL. */
  get full(): boolean {
    return this.#device.full;
  }
  set full(full: boolean) {
    this.#device.full = full;
    for (const databases of this.#device.databases) databases.setFull(full);
  }

  /** The free space that nodes compare with a reserve of 512 MiB. Writes do not change it. Default: unknown. */
  get freeBytes(): number | undefined {
    return this.#device.freeBytes;
  }
  set freeBytes(bytes: number | undefined) {
    this.#device.freeBytes = bytes;
    for (const databases of this.#device.databases) databases.setFreeBytes(bytes);
  }

  /** Internal. Use `sim.wipe()`, which first ends the process that has the files open. */
  erase(): void {
    for (const name of this.#files.names) this.#files.remove(name);
    databasesOn(this)[Symbol.dispose]();
  }

  /** Returns a file's current contents, synced or not, for use in assertions. */
  peek(name: string): Uint8Array | undefined {
    return this.#files.read(name);
  }

  /** Simulates a crash of the process. With `loseUnsynced`, unsynced data is lost. */
  crash(loseUnsynced: boolean): void {
    const [current] = this.#waiting;
    this.#waiting = [];
    if (this.#random.chance(0.5)) current?.torn();
    if (loseUnsynced) this.#files.crash(this.#random, this.#note);
  }

  /** Opens the store for one incarnation. */
  open(id: string, loop: Loop, ended: AbortSignal): Store {
    return new SimStore(id, this.#files, (what, effect) => {
      if (ended.aborted) throw new MycnetError("closed", "the store's plugin has stopped");
      // A scenario's own promise can resume the code of a process that has crashed.
      if (!loop.alive) return new Promise(() => {});
      return this.#do(loop, what, effect);
    });
  }

  #do<T>(loop: Loop, what: string, { takesMs, run, torn = () => {}, reads }: Effect<T>) {
    if (this.#waiting.length >= maxWaiting) {
      throw new MycnetError(
        "overloaded",
        `${maxWaiting} operations are already waiting for the disk`,
      );
    }
    const outcome = Promise.withResolvers<T>();
    this.#waiting.push({
      takesMs,
      torn,
      run: () => {
        this.#note(`disk ${what}`);
        try {
          if (this.failing && !reads) {
            torn();
            throw new MycnetError("unavailable", `${what}: simulated disk failure`);
          }
          const result = run();
          loop.enter(() => outcome.resolve(result));
        } catch (error) {
          loop.enter(() => outcome.reject(error));
        }
      },
    });
    if (this.#waiting.length === 1) this.#begin(this.#waiting[0]!);
    return outcome.promise;
  }

  #begin(operation: Operation): void {
    this.#scheduler.after(operation.takesMs + this.delayMs, () => {
      if (this.#waiting[0] !== operation) return; // The machine crashed meanwhile.
      operation.run();
      this.#waiting.shift();
      if (this.#waiting.length > 0) this.#begin(this.#waiting[0]!);
    });
  }
}

/** Queues a disk operation. @throws `closed`, `overloaded`. */
type QueueOperation = <T>(what: string, effect: Effect<T>) => Promise<T>;

/** The store of one incarnation. */
class SimStore implements Store {
  readonly id: string;
  readonly #files: Files;
  readonly #do: QueueOperation;
  readonly #reserved = new Set<string>();

  constructor(id: string, files: Files, run: QueueOperation) {
    this.id = id;
    this.#files = files;
    this.#do = run;
  }

  locate(name: string): string {
    return `${this.id}/${name}`;
  }

  async read(name: string, part?: FilePart): Promise<Uint8Array | undefined> {
    const run = () => this.#files.read(name, part);
    return await this.#named("read", name, { takesMs: quickMs, run, reads: true });
  }

  async write(name: string, bytes: Uint8Array): Promise<void> {
    const copy = bytes.slice(); // The caller may reuse its bytes at once.
    const run = () => this.#files.replace(name, copy);
    const torn = () => {
      try {
        run();
      } catch {
        // The disk was full.
      }
    };
    const takesMs = replaceMs + copy.length / bytesPerMs;
    await this.#named(`write ${copy.length} as`, name, { takesMs, run, torn });
  }

  async append(name: string, bytes: Uint8Array): Promise<void> {
    const copy = bytes.slice();
    const run = () => this.#files.append(name, copy);
    await this.#named(`append ${copy.length} to`, name, { takesMs: quickMs, run });
  }

  async sync(name: string): Promise<void> {
    const takesMs = durableMs + this.#files.unsyncedBytes(name) / bytesPerMs;
    await this.#named("sync", name, { takesMs, run: () => this.#files.sync(name) });
  }

  async remove(name: string): Promise<void> {
    const run = () => this.#files.remove(name);
    await this.#named("remove", name, { takesMs: durableMs, run, torn: run });
  }

  async list(): Promise<readonly string[]> {
    return await this.#do("list", { takesMs: quickMs, run: () => this.#files.names, reads: true });
  }

  async reserve(name: string, size: number): Promise<ReservedFile> {
    const run = () => {
      if (this.#reserved.has(name)) throw new MycnetError("already_exists", `${name} is in use`);
      const present = this.#files.sizeOf(name);
      this.#files.append(name, new Uint8Array(Math.max(0, size - present)));
      this.#files.sync(name);
      this.#reserved.add(name);
      return this.#opened(name, Math.max(size, present));
    };
    return await this.#named(`reserve ${size} for`, name, { takesMs: durableMs, run });
  }

  /** A file that is written in place. */
  #opened(name: string, size: number): ReservedFile {
    let ended: MycnetError | undefined;
    return {
      size,
      write: async (offset, bytes) => {
        if (!(offset >= 0 && offset + bytes.length <= size)) {
          const why = `offset: ${offset} and ${bytes.length} bytes are not within ${size}`;
          throw new MycnetError("invalid_argument", why);
        }
        try {
          await this.#named(`write ${bytes.length} at ${offset} of`, name, {
            takesMs: durableMs + bytes.length / bytesPerMs,
            run: () => {
              if (ended !== undefined) throw ended;
              this.#files.overwrite(name, offset, bytes, true);
            },
            torn: () => this.#files.overwrite(name, offset, bytes, false),
          });
        } catch (error) {
          if (codeOf(error) === "unavailable") ended ??= error as MycnetError;
          throw error;
        }
      },
      [Symbol.asyncDispose]: () => {
        if (ended?.code !== "closed") this.#reserved.delete(name);
        ended = new MycnetError("closed", `${name} was closed`);
        return Promise.resolve();
      },
    };
  }

  #named<T>(verb: string, name: string, effect: Effect<T>): Promise<T> {
    if (!storeLimits.name.test(name)) {
      const why = `name: ${JSON.stringify(name)} must match ${storeLimits.name.source}`;
      throw new MycnetError("invalid_argument", why);
    }
    return this.#do(`${verb} ${name}`, effect);
  }
}

/** The store plugin over a disk. Without an original, it takes no configuration. */
export function simulatedStore(
  disk: SimDisk,
  loop: Loop,
  original?: Plugin<unknown>,
): Plugin<Store> {
  return {
    name: original?.name ?? "simulated-store",
    summary: original?.summary ?? "A simulated disk.",
    provides: store,
    needs: original?.needs ?? {},
    parse: (config) => original?.parse(config) ?? { ok: true, value: config },
    schema: () => original?.schema() ?? { type: "object" },
    permissions: () => ({}),
    setup: (scope) => disk.open(scope.id, loop, scope.signal),
  };
}
