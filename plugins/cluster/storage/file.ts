/**
 * The `file` store, which keeps files in the node's folder.
 *
 * Operations run one at a time, except writes to reserved files. Those files stay open, and each
 * write is followed by an fdatasync. (The positioned writes of node:fs would block the event loop.)
 *
 * A file is replaced atomically: write a temporary file, sync it, rename it, and sync the folder.
 * Temporary names end in `.tmp~`, which no valid name does, and leftovers are removed at the start.
 * The folder is locked while the plugin runs, so a second process fails to start instead of
 * corrupting files.
 *
 * On a full or read-only disk, reads still work. Writes reject, health reports the reason, and each
 * later write tries again.
 */
import { join, resolve } from "node:path";
import { z } from "zod";
import { MemoryStore } from "./memory_store.ts";
import {
  codeOf,
  definePlugin,
  type FilePart,
  type HealthReport,
  healthSources,
  MycnetError,
  nonEmptyString,
  type Plugin,
  privatePaths,
  type ReservedFile,
  SerialQueue,
  settings,
  type Store,
  store,
  storeLimits,
  textOf,
} from "../../../core/mod.ts";
import { ignoreNotFound, syncFolder, writeAll } from "../../shared/storage/state_files.ts";

const fileMode = 0o600;
const folderMode = 0o700;
const temporary = /\.tmp~$/;
const lockName = ".lock";

const config = z.strictObject({
  dir: nonEmptyString().optional()
    .describe("The folder for the store's files. Default: nodes/<id>/store in the state folder."),
  inMemory: z.boolean().default(false)
    .describe("Keep everything in memory, so that nothing survives a restart. For tests."),
});

/** Stores persistent state in files in the state folder. */
const plugin: Plugin<Store> = definePlugin({
  name: "file",
  summary: "Stores persistent state in files in the state folder.",
  provides: store,
  needs: { settings },
  config: config.meta({ "x-remote": ["inMemory", "dir"] }),
  permissions: ({ dir }) => dir === undefined ? {} : { read: [dir], write: [dir] },
  async setup({ id, config, needs: { settings }, host, own, contribute }) {
    if (config.inMemory) return new MemoryStore(id);
    const dir = config.dir === undefined
      ? join(settings.stateDir, "nodes", settings.id, "store")
      : resolve(settings.baseDir, config.dir);
    contribute(privatePaths, dir);
    const files = own(new FileStore(id, dir));
    try {
      await files.prepare();
    } catch (error) {
      if (codeOf(error) !== "unavailable") throw error;
      host.log.warn("The store's folder is currently not writable", { error: textOf(error) });
    }
    contribute(healthSources, () => files.health());
    return files;
  },
});
export default plugin;

/** Locks the folder against other processes. The OS releases the lock when the process ends. */
async function lock(dir: string): Promise<Disposable> {
  const file = await Deno.open(join(dir, lockName), { write: true, create: true, mode: fileMode });
  let held = false;
  try {
    held = await file.tryLock(true);
  } finally {
    if (!held) file.close();
  }
  if (held) return file;
  throw new MycnetError(
    "already_exists",
    `${dir} is in use by another process: stop it, or give this node another id or folder`,
  );
}

/** Removes the temporary files of interrupted replacements. */
async function sweep(dir: string): Promise<void> {
  const left: string[] = [];
  for await (const { name } of Deno.readDir(dir)) if (temporary.test(name)) left.push(name);
  for (const name of left) await Deno.remove(join(dir, name));
}

/** Runs a write, and records a disk failure with the file's path. */
type WriteGuard = <T>(path: string, action: () => Promise<T>) => Promise<T>;

/** A file that is written in place. */
class OpenFile implements ReservedFile {
  readonly size: number;
  readonly #path: string;
  readonly #file: Deno.FsFile;
  readonly #writing: WriteGuard;
  readonly #closed: () => void;
  readonly #turns = new SerialQueue(64, "writes are already queued for the disk");
  /** The file's current seek position. */
  #at = 0;
  /** The error with which further writes reject. */
  #ended: MycnetError | undefined;

  constructor(
    path: string,
    file: Deno.FsFile,
    size: number,
    writing: WriteGuard,
    closed: () => void,
  ) {
    this.#path = path;
    this.#file = file;
    this.size = size;
    this.#writing = writing;
    this.#closed = closed;
  }

  write(offset: number, bytes: Uint8Array): Promise<void> {
    return this.#turns.take(async () => {
      if (this.#ended !== undefined) throw this.#ended;
      if (!(offset >= 0 && offset + bytes.length <= this.size)) {
        const why =
          `offset: ${bytes.length} bytes at ${offset} do not fit in a file of ${this.size} bytes`;
        throw new MycnetError("invalid_argument", why);
      }
      try {
        await this.#writing(this.#path, async () => {
          if (offset !== this.#at) await this.#file.seek(offset, Deno.SeekMode.Start);
          await writeAll(this.#file, bytes);
          this.#at = offset + bytes.length;
          await this.#file.syncData();
        });
      } catch (error) {
        // Linux reports a failed page write only once, and then treats the page as clean.
        this.#ended = error as MycnetError;
        throw error;
      }
    });
  }

  async [Symbol.asyncDispose](): Promise<void> {
    if (this.#ended?.code === "closed") return;
    this.#ended = new MycnetError("closed", `${this.#path} was closed`);
    await this.#turns.idle;
    this.#file.close();
    this.#closed();
  }
}

class FileStore implements Store, AsyncDisposable {
  readonly id: string;
  readonly #dir: string;
  /** The lock on the folder, once acquired. */
  #lock: Disposable | undefined;
  /** The error of the last write, if it failed. */
  #problem: MycnetError | undefined;
  readonly #turns = new SerialQueue(4096, "operations are already queued for the disk");
  readonly #reserved = new Map<string, OpenFile>();
  /** A listing that waits at the end of the queue. Further callers share it. */
  #listing: Promise<string[]> | undefined;
  #closed = false;

  constructor(id: string, dir: string) {
    this.id = id;
    this.#dir = dir;
  }

  /** Degraded while nothing can be written. */
  health(): HealthReport {
    if (this.#problem === undefined) return { status: "healthy" };
    return { status: "degraded", reason: this.#problem.message };
  }

  /**
   * Creates and locks the folder, unless that is done.
   * @throws `unavailable` if it is not writable; `already_exists` if another process has locked it.
   */
  async prepare(): Promise<void> {
    if (this.#lock !== undefined) return;
    await this.#writing(this.#dir, async () => {
      await Deno.mkdir(this.#dir, { recursive: true, mode: folderMode });
      this.#lock = await lock(this.#dir);
      await sweep(this.#dir);
    });
  }

  locate(name: string): string {
    return join(this.#dir, name);
  }

  read(name: string, part?: FilePart): Promise<Uint8Array | undefined> {
    return this.#run(name, async (path) => {
      try {
        return part === undefined ? await Deno.readFile(path) : await readPart(path, part);
      } catch (error) {
        return ignoreNotFound(error);
      }
    });
  }

  write(name: string, bytes: Uint8Array): Promise<void> {
    const copy = bytes.slice(); // The caller may reuse its bytes at once.
    return this.#change(name, async (path) => {
      checkSize(name, copy.length);
      const temporaryPath = `${path}.tmp~`;
      {
        using file = await Deno.open(temporaryPath, {
          write: true,
          create: true,
          truncate: true,
          mode: fileMode,
        });
        await writeAll(file, copy);
        await file.sync();
      }
      await Deno.rename(temporaryPath, path);
      await syncFolder(this.#dir);
    }, copy.length);
  }

  append(name: string, bytes: Uint8Array): Promise<void> {
    const copy = bytes.slice();
    return this.#change(name, async (path) => {
      using file = await Deno.open(path, { append: true, create: true, mode: fileMode });
      checkSize(name, (await file.stat()).size + copy.length);
      await writeAll(file, copy);
    }, copy.length);
  }

  sync(name: string): Promise<void> {
    return this.#change(name, async (path) => {
      try {
        using file = await Deno.open(path, { write: true });
        await file.sync();
      } catch (error) {
        return ignoreNotFound(error);
      }
      await syncFolder(this.#dir); // The file itself may be new.
    });
  }

  reserve(name: string, size: number): Promise<ReservedFile> {
    return this.#change(name, async (path) => {
      checkSize(name, size);
      if (this.#reserved.has(name)) {
        throw new MycnetError("already_exists", `${path} is in use by another part of this node`);
      }
      const length = await preallocate(path, size);
      await syncFolder(this.#dir);
      const file = new OpenFile(
        path,
        await Deno.open(path, { write: true }),
        length,
        (path, action) => this.#writing(path, action),
        () => void this.#reserved.delete(name),
      );
      this.#reserved.set(name, file);
      return file;
    }, size);
  }

  remove(name: string): Promise<void> {
    return this.#change(name, async (path) => {
      try {
        await Deno.remove(path);
      } catch (error) {
        return ignoreNotFound(error);
      }
      await syncFolder(this.#dir);
    });
  }

  list(): Promise<readonly string[]> {
    if (this.#listing === undefined) {
      const forget = () => this.#listing = undefined;
      this.#listing = this.#queue(() => {
        forget();
        return listFiles(this.#dir);
      });
      this.#listing.catch(forget);
    }
    // A caller may sort or change its list.
    return this.#listing.then((names) => [...names]);
  }

  /** Rejects new operations and waits for those in flight. */
  async [Symbol.asyncDispose](): Promise<void> {
    this.#closed = true;
    await this.#turns.idle;
    for (const file of this.#reserved.values()) await file[Symbol.asyncDispose]();
    this.#lock?.[Symbol.dispose]();
  }

  /** Queues an operation that changes a file, after locking the folder. */
  #change<T>(name: string, action: (path: string) => Promise<T>, newBytes = 0): Promise<T> {
    return this.#run(name, async (path) => {
      await this.prepare();
      return await this.#writing(path, () => action(path), newBytes);
    });
  }

  /** Runs a write, and records a disk failure with the file's path. */
  async #writing<T>(path: string, action: () => Promise<T>, newBytes = 0): Promise<T> {
    try {
      const result = await action();
      // An operation that needs no space also succeeds on a full disk.
      if (newBytes > 0 || codeOf(this.#problem?.cause) !== "ENOSPC") this.#problem = undefined;
      return result;
    } catch (cause) {
      if (cause instanceof MycnetError) throw cause;
      const why = `${path} cannot be written: ${textOf(cause)}`;
      this.#problem = new MycnetError("unavailable", why, {
        cause,
        remedy: "Check whether the disk is full or read-only.",
      });
      throw this.#problem;
    }
  }

  async #run<T>(name: string, action: (path: string) => Promise<T>): Promise<T> {
    if (!storeLimits.name.test(name)) {
      throw new MycnetError(
        "invalid_argument",
        `name: ${JSON.stringify(name)} must match ${storeLimits.name.source}`,
      );
    }
    return await this.#queue(() => action(join(this.#dir, name)));
  }

  #queue<T>(action: () => Promise<T>): Promise<T> {
    this.#listing = undefined;
    if (this.#closed) {
      return Promise.reject(new MycnetError("closed", "the store plugin has stopped"));
    }
    return this.#turns.take(action);
  }
}

async function listFiles(dir: string): Promise<string[]> {
  const names: string[] = [];
  try {
    for await (const { name, isFile } of Deno.readDir(dir)) {
      if (isFile && storeLimits.name.test(name)) names.push(name);
    }
  } catch (error) {
    return ignoreNotFound(error) ?? [];
  }
  return names.sort();
}

async function readPart(path: string, { offset, length }: FilePart): Promise<Uint8Array> {
  using file = await Deno.open(path);
  await file.seek(offset, Deno.SeekMode.Start);
  const bytes = new Uint8Array(length);
  let filled = 0;
  while (filled < length) {
    const read = await file.read(bytes.subarray(filled));
    if (read === null) break;
    filled += read;
  }
  return bytes.subarray(0, filled);
}

/**
 * Extends a file to at least `size`, and returns its length. It writes zeros, because only setting
 * the length would not allocate the blocks, and a later write could run out of space.
 */
async function preallocate(path: string, size: number): Promise<number> {
  using file = await Deno.open(path, { write: true, create: true, mode: fileMode });
  const present = (await file.stat()).size;
  if (present >= size) return present;
  const zeros = new Uint8Array(Math.min(size - present, 1024 * 1024));
  try {
    await file.seek(present, Deno.SeekMode.Start);
    for (let left = size - present; left > 0; left -= zeros.length) {
      await writeAll(file, zeros.subarray(0, left));
    }
    await file.sync();
  } catch (error) {
    await file.truncate(present).catch(() => {}); // Free the space for other files.
    throw error;
  }
  return size;
}

function checkSize(name: string, size: number): void {
  if (size <= storeLimits.maxFileBytes) return;
  throw new MycnetError(
    "too_large",
    `${name} would grow to ${size} bytes; the file size limit is ${storeLimits.maxFileBytes}`,
  );
}
