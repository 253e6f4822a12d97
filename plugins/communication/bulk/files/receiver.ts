/**
 * Receives uploaded files.
 *
 * A transfer writes to a partial file ("part") next to the destination and updates a running
 * SHA-256, which is recomputed from disk if it is no longer cached. `commit` verifies the hash,
 * syncs the part, renames it and syncs the folder.
 *
 * - Transfers with different ids to one path have separate parts. The last commit wins.
 * - A second transfer with the same id aborts the first, since its sender has most likely
 *   reconnected. If a commit is running, the transfer waits, so it never writes to the committed
 *   file.
 * - A part that does not fit the disk is removed at once. part_sweeper.ts removes abandoned ones.
 */
import type { Hash } from "node:crypto";
import { dirname, join } from "node:path";
import {
  codeOf,
  type Databases,
  errorFields,
  type Host,
  type IncomingBulk,
  MycnetError,
} from "../../../../core/mod.ts";
import { lstatIfExists, syncFolder } from "../../../shared/storage/state_files.ts";
import {
  diskOf,
  megabytes,
  spareBytes,
  WriteAllowance,
} from "../../../shared/storage/disk_reserve.ts";
import { measureDisk } from "../../../shared/storage/disk_size.ts";
import {
  partialPath,
  setModifiedAt,
  updateAttributes,
} from "../../../shared/storage/partial_files.ts";
import { diskError, type Folder, hashFile, ignoreCode, pieceBytes, same } from "./folder.ts";
import { LruCache } from "../../../shared/collections/lru_cache.ts";
import { PartSweeper } from "./part_sweeper.ts";
import { type Answer, type Question, readPut } from "./protocol.ts";

/** Maximum cached running hashes. Other parts are read again. */
const maxHashes = 64;
const maxUncheckedSizes = 1024;
/** Permission bits of partial files. */
export const partMode = 0o600;
const usualMode = 0o644;

export interface ReceiverSetup {
  readonly host: Pick<Host, "now" | "wallTime" | "after" | "log">;
  readonly folder: Folder;
  /** The databases whose reserve of free space is kept. */
  readonly disks?: Iterable<Databases>;
  /** The largest accepted file. */
  readonly maxBytes: number;
  /** How long an unfinished transfer is kept. */
  readonly partTtlMs: number;
}

interface Destination {
  readonly dir: string;
  readonly name: string;
  readonly replaced: Deno.FileInfo | undefined;
}

/** An open partial file. */
interface Part extends Disposable {
  readonly at: string;
  readonly file: Deno.FsFile;
  size: number;
}

/** The current owner of a part: a transfer that writes to it, or a commit that moves it. */
interface OpenPart {
  /** Aborts a transfer. A commit is short and runs to completion. */
  readonly stop: AbortController;
  readonly over: Promise<void>;
}

/** Handles `have`, uploads and `commit`. */
export class Receiver implements Disposable {
  readonly sweeper: PartSweeper;
  readonly #setup: ReceiverSetup;
  readonly #hashes = new LruCache<{ readonly hash: Hash; readonly bytes: number }>(maxHashes);
  /** By part: the size of a file whose room is checked only if any of its bytes come. */
  readonly #uncheckedSizes = new LruCache<number>(maxUncheckedSizes);
  readonly #writing = new Map<string, OpenPart>();

  constructor(setup: ReceiverSetup) {
    this.#setup = setup;
    this.sweeper = new PartSweeper({ ...setup, isInUse: (it) => this.#writing.has(it) });
  }

  /**
   * Reports how much of a transfer has been received. @throws `too_large` if the file exceeds the
   * limit, or the room on the disk.
   */
  async have({ path, transfer, total }: Question<"have">): Promise<Answer<"have">> {
    this.#checkSize(total ?? 0);
    const { dir, name, replaced } = await this.#place(path);
    const at = partOf(dir, name, transfer);
    await this.sweeper.prepare(dir, at);
    const inPlace = replaced === undefined ? {} : { inPlace: replaced.size };
    if (this.#writing.has(at)) return { bytes: (await lstatIfExists(at))?.size ?? 0, ...inPlace };
    using part = await this.#open(at, path, false);
    const bytes = part?.size ?? 0;
    // A file of the same size may be identical, and then needs no room.
    if (total !== undefined && total === replaced?.size) this.#uncheckedSizes.set(at, total);
    else if (total !== undefined) this.#checkRoom(dir, total - bytes, path);
    // Hash before the transfer starts, because this can be slow.
    if (part !== undefined) await this.#hashOf(part);
    return { bytes, ...inPlace };
  }

  /** Writes an incoming transfer to its part. */
  async put(transfer: IncomingBulk): Promise<void> {
    const { path, transfer: id } = readPut(transfer.metadata);
    const { dir, name } = await this.#place(path);
    const at = partOf(dir, name, id);
    // The new transfer takes ownership at once, and starts when the previous owners have ended.
    const before = this.#writing.get(at);
    using taken = this.#take(at);
    try {
      before?.stop.abort(
        new MycnetError("cancelled", `a newer transfer of ${JSON.stringify(path)} has started`),
      );
      await before?.over;
      taken.signal.throwIfAborted();
      this.#checkSize(transfer.total ?? 0);
      using part = (await this.#open(at, path, true))!;
      this.sweeper.watch(at);
      const size = this.#uncheckedSizes.get(at);
      this.#uncheckedSizes.delete(at);
      if (size !== undefined) this.#checkRoom(dir, size - part.size, path);
      await this.#write(part, transfer, path, taken.signal);
    } catch (caught) {
      const error = diskError(caught, path);
      // The part has taken all the room that the node's own data could grow into.
      if (codeOf(error) === "too_large") await this.#remove(at);
      throw error;
    }
  }

  /** Removes a part, after ending a transfer that still writes to it. */
  async discard({ path, transfer }: Question<"discard">): Promise<void> {
    const { dir, name } = await this.#setup.folder.place(path, false);
    const at = partOf(dir, name, transfer);
    const before = this.#writing.get(at);
    using _taken = this.#take(at);
    before?.stop.abort(new MycnetError("cancelled", `${JSON.stringify(path)} was discarded`));
    await before?.over;
    await this.#remove(at);
  }

  /**
   * Moves a part to its destination. @throws `corrupted` on a mismatch, after deleting the part.
   */
  async commit(question: Question<"commit">): Promise<Answer<"commit">> {
    const { path, transfer, bytes, sha256, newMode = usualMode, modifiedAt } = question;
    const { dir, name, replaced } = await this.#place(path);
    const mode = question.mode ?? replaced?.mode ?? newMode;
    const at = partOf(dir, name, transfer);
    if (this.#writing.has(at)) {
      throw new MycnetError("overloaded", `${JSON.stringify(path)} is still being written`);
    }
    using _taken = this.#take(at);
    try {
      using part = await this.#open(at, path, false);
      if (part === undefined) {
        if (!await this.#committed(path, bytes, sha256)) {
          throw new MycnetError("not_found", `no data was received for ${JSON.stringify(path)}`);
        }
        await updateAttributes(join(dir, name), { mode, modifiedAt });
        return {};
      }
      const { hash } = await this.#hashOf(part);
      this.#hashes.delete(at);
      if (part.size !== bytes || hash.copy().digest("hex") !== sha256) {
        await this.#remove(at);
        throw new MycnetError(
          "corrupted",
          `${JSON.stringify(path)}: the ${part.size} bytes received do not match what was sent`,
        );
      }
      if (Deno.build.os !== "windows") await Deno.chmod(at, mode & 0o777);
      await setModifiedAt(at, modifiedAt);
      await part.file.sync();
    } catch (error) {
      throw diskError(error, path);
    }
    try {
      await Deno.rename(at, join(dir, name));
      this.sweeper.forget(at);
      await syncFolder(dir);
      return {};
    } catch (error) {
      throw diskError(error, path);
    }
  }

  /** Owns a part until disposed of. Returns undefined if a transfer or a commit has it. */
  claim(at: string): Disposable | undefined {
    return this.#writing.has(at) ? undefined : this.#take(at);
  }

  [Symbol.dispose](): void {
    this.sweeper[Symbol.dispose]();
  }

  async #remove(at: string): Promise<void> {
    this.#hashes.delete(at);
    await Deno.remove(at).catch(ignoreCode("ENOENT"));
    this.sweeper.forget(at);
  }

  /** Owns a part until disposed of, or until another transfer takes it over. */
  #take(at: string): Disposable & { readonly signal: AbortSignal } {
    const stop = new AbortController();
    const over = Promise.withResolvers<void>();
    const writing = { stop, over: over.promise };
    this.#writing.set(at, writing);
    return {
      signal: stop.signal,
      [Symbol.dispose]: () => {
        if (this.#writing.get(at) === writing) this.#writing.delete(at);
        over.resolve();
      },
    };
  }

  async #write(
    part: Part,
    transfer: IncomingBulk,
    path: string,
    stop: AbortSignal,
  ): Promise<void> {
    if (transfer.total !== undefined && part.size > transfer.total) await this.#restart(part);
    let { hash, bytes } = await this.#hashOf(part);
    // Hashing can be slow, and a listener added after an abort is never called.
    stop.throwIfAborted();
    const allowance = new WriteAllowance(diskOf(this.#setup.disks ?? [], dirname(part.at)));
    // Reuses one buffer: see plugins/communication/bulk/transfer/incoming_transfer.ts.
    const reader = transfer.accept(part.size).getReader({ mode: "byob" });
    let buffer = new Uint8Array(pieceBytes);
    const superseded = () => void reader.cancel(stop.reason).catch(() => {});
    stop.addEventListener("abort", superseded);
    try {
      await part.file.seek(part.size, Deno.SeekMode.Start);
      while (true) {
        const { done, value } = await reader.read(buffer);
        stop.throwIfAborted();
        if (done) return;
        this.#checkSize(bytes + value.length);
        const refusal = allowance.take(value.length, JSON.stringify(path));
        // The code of a full disk, which a sender does not retry.
        if (refusal !== undefined) throw new MycnetError("too_large", refusal.message);
        for (let rest = value; rest.length > 0;) rest = rest.subarray(await part.file.write(rest));
        hash.update(value);
        bytes += value.length;
        part.size = bytes;
        buffer = new Uint8Array(value.buffer);
      }
    } finally {
      stop.removeEventListener("abort", superseded);
      // A partial write may have left more bytes in the part than were hashed.
      await part.file.truncate(bytes).catch((error) => {
        this.#setup.host.log.warn("Failed to truncate a partial file after a write error.", {
          path,
          ...errorFields(error),
        });
        bytes = -1;
      });
      if (bytes < 0) this.#hashes.delete(part.at);
      else this.#hashes.set(part.at, { hash, bytes });
      await reader.cancel().catch(() => {});
    }
  }

  async #restart(part: Part): Promise<void> {
    await part.file.truncate(0);
    part.size = 0;
  }

  /** Whether an earlier commit succeeded although its response was lost. */
  async #committed(path: string, bytes: number, sha256: string): Promise<boolean> {
    try {
      using open = await this.#setup.folder.read(path);
      if (open.info.size !== bytes) return false;
      return (await hashFile(open.file)).hash.digest("hex") === sha256;
    } catch {
      return false;
    }
  }

  /** The running hash of a part, recomputed from disk if it is not cached. */
  async #hashOf(part: Part): Promise<{ hash: Hash; bytes: number }> {
    const known = this.#hashes.get(part.at);
    if (known?.bytes === part.size) return { ...known };
    const made = await hashFile(part.file, part.size);
    this.#hashes.set(part.at, made);
    return { ...made };
  }

  /** Resolves the destination, and returns the file that is there, if any. */
  async #place(path: string): Promise<Destination> {
    try {
      const { folder } = this.#setup;
      const { dir, name } = await folder.place(path, true);
      return { dir, name, replaced: await folder.replaceable(path, dir, name) };
    } catch (error) {
      throw diskError(error, path);
    }
  }

  async #open(at: string, path: string, create: boolean): Promise<Part | undefined> {
    if (await lstatIfExists(at) === undefined) {
      if (!create) return undefined;
      const made = await Deno.open(at, { write: true, createNew: true, mode: partMode });
      made.close();
    }
    const before = await lstatIfExists(at);
    if (before === undefined || !before.isFile) {
      throw new MycnetError(
        "permission_denied",
        `the partial file of ${JSON.stringify(path)} is not a regular file`,
      );
    }
    const file = await Deno.open(at, { read: true, write: true });
    const { info } = await same(file, before, path);
    return { at, file, size: info.size, [Symbol.dispose]: () => file.close() };
  }

  #checkSize(bytes: number): void {
    const { maxBytes } = this.#setup;
    if (bytes <= maxBytes) return;
    throw new MycnetError(
      "too_large",
      `the file exceeds the receiver's "maxBytes" limit of ${maxBytes} bytes`,
    );
  }

  #checkRoom(dir: string, bytes: number, path: string): void {
    const disk = diskOf(this.#setup.disks ?? [], dir);
    const room = disk === undefined ? measureDisk(dir)?.freeBytes : spareBytes(disk);
    const lacking = bytes - (room ?? Infinity);
    if (bytes === 0 || lacking <= 0) return;
    const reserve = disk === undefined ? "" : " beside its reserve";
    const message = `the node lacks ${megabytes(lacking)} of free disk space${reserve} for ` +
      JSON.stringify(path);
    throw new MycnetError("too_large", message, {
      remedy: "Free some space there, and copy again.",
    });
  }
}

/** The path of a transfer's partial file. */
export function partOf(dir: string, name: string, transfer: string): string {
  return partialPath(join(dir, name), transfer);
}

// Folder creation for recursive copies.
//
// A folder is copied into the destination if that exists, and becomes the destination otherwise. A
// resumed copy must therefore not mistake a folder that it created for a pre-existing one. An empty
// part next to the folder marks it as created by that transfer. `finish` removes the marker, and an
// abandoned marker is swept like any other part.

const usualFolderMode = 0o755;
/** The owner needs full access to put files into a new folder. */
const ownersMode = 0o700;

/** Handles `make` and `finish`. */
export class FolderMaker {
  readonly #folder: Folder;

  constructor(folder: Folder) {
    this.#folder = folder;
  }

  /**
   * Ensures that a folder exists. Reports whether this transfer created it, in this call or
   * earlier.
   */
  async make(
    { path, transfer, mode = usualFolderMode }: Question<"make">,
  ): Promise<{ made: boolean }> {
    try {
      const { dir, name } = await this.#folder.place(path, true);
      const at = join(dir, name);
      const part = transfer === undefined ? undefined : partOf(dir, name, transfer);
      let made = false;
      if (await lstatIfExists(at) === undefined) {
        const isNew = part !== undefined && await touch(part);
        made = await makeFolder(at, mode | ownersMode);
        // Lost a race to create the folder, so it counts as pre-existing.
        if (!made && isNew) await Deno.remove(part).catch(ignoreCode("ENOENT"));
        await syncFolder(dir);
      }
      const { info } = await this.#folder.look(path);
      if (!info.isDirectory) {
        throw new MycnetError(
          "invalid_argument",
          `path: ${JSON.stringify(path)} already exists and is not a folder`,
        );
      }
      return { made: made || (part !== undefined && await lstatIfExists(part) !== undefined) };
    } catch (error) {
      throw diskError(error, path);
    }
  }

  /** Removes the marker of a folder that was created for a transfer. */
  async finish({ path, transfer }: Question<"finish">): Promise<void> {
    try {
      const { info } = await this.#folder.look(path);
      const { dir, name } = await this.#folder.place(path, false);
      if (info.isDirectory) {
        await Deno.remove(partOf(dir, name, transfer)).catch(ignoreCode("ENOENT"));
      }
    } catch (error) {
      throw diskError(error, path);
    }
  }
}

/** Creates an empty file. @returns False if it already existed. */
async function touch(at: string): Promise<boolean> {
  try {
    (await Deno.open(at, { write: true, createNew: true, mode: partMode })).close();
    return true;
  } catch (error) {
    ignoreCode("EEXIST")(error);
    return false;
  }
}

/** Creates a folder. @returns False if it already existed. */
async function makeFolder(at: string, mode: number): Promise<boolean> {
  try {
    await Deno.mkdir(at, { mode });
    return true;
  } catch (error) {
    ignoreCode("EEXIST")(error);
    return false;
  }
}
