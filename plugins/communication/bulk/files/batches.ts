/**
 * Stores and loads many small files in one request, because a request costs far more than such a file.
 *
 * A batch handles only the plain cases. It skips a file that has a partial file, has changed, is
 * too large or causes any error. The requester then copies that file by itself, which resumes it or
 * reports the error.
 */
import { hash } from "node:crypto";
import { join } from "node:path";
import { type Databases, forEachConcurrently } from "../../../../core/mod.ts";
import { diskOf, WriteAllowance } from "../../../shared/storage/disk_reserve.ts";
import { updateAttributes, writeThroughPartial } from "../../../shared/storage/partial_files.ts";
import { syncFolder } from "../../../shared/storage/state_files.ts";
import { diskError, type Folder, type KnownFolders, type OpenFile } from "./folder.ts";
import { type Answer, batchLimits, maxPath, type Question } from "./protocol.ts";
import { partOf, type Receiver } from "./receiver.ts";
import { statOf } from "./sender.ts";

type OfferedFile = Question<"store">["files"][number];
type Outcome = Answer<"store">["outcomes"][number];

/** The dependencies of {@linkcode Batches}. */
export interface BatchesSetup {
  readonly folder: Folder;
  readonly receiver: Receiver;
  /** The databases whose reserve of free space is kept. */
  readonly disks: Iterable<Databases>;
  /** The largest accepted file. */
  readonly maxBytes: number;
  /** False if the requester must not learn what the folder holds. */
  readonly mayRead: boolean;
}

/** What the files of one `store` share. */
interface StoreState {
  readonly known: KnownFolders;
  /** By folder. */
  readonly allowances: Map<string, WriteAllowance>;
  /** The folders that have new entries. */
  readonly changed: Set<string>;
}

/** Handles `store` and `load`. */
export class Batches {
  readonly #setup: BatchesSetup;

  constructor(setup: BatchesSetup) {
    this.#setup = setup;
  }

  /** Answers when the stored files and their folders are synced. */
  async store({ path, files }: Question<"store">): Promise<Answer<"store">> {
    const state: StoreState = { known: new Map(), allowances: new Map(), changed: new Set() };
    const outcomes = files.map((): Outcome => "skipped");
    await eachFile(path, files, async (file, filePath, at) => {
      outcomes[at] = await this.#storeFile(file, filePath, state);
    });
    try {
      await forEachConcurrently(state.changed, batchLimits.concurrency, syncFolder);
    } catch (error) {
      throw diskError(error, path);
    }
    return { outcomes };
  }

  async load({ path, files }: Question<"load">): Promise<Answer<"load">> {
    const known: KnownFolders = new Map();
    const loaded = files.map((): Answer<"load">["files"][number] => null);
    let leftBytes = batchLimits.bytes;
    await eachFile(path, files, async (file, filePath, at) => {
      using open = await this.#setup.folder.read(filePath, known);
      if (open.info.size > Math.min(leftBytes, batchLimits.fileBytes)) return;
      leftBytes -= open.info.size;
      const content = await contentOf(open);
      const stat = statOf(open.info);
      if (content === undefined || statOf(await open.file.stat()).version !== stat.version) return;
      const sha256 = hash("sha256", content, "hex");
      loaded[at] = sha256 === file.sha256 ? { ...stat, sha256 } : { ...stat, sha256, content };
    });
    return { files: loaded };
  }

  async #storeFile(file: OfferedFile, path: string, state: StoreState): Promise<Outcome> {
    const { folder, receiver, disks, maxBytes } = this.#setup;
    const { content, mode, modifiedAt } = file;
    if (file.bytes > maxBytes) return "skipped";
    const { dir, name, info } = await folder.place(path, false, state.known);
    if (info !== undefined && !info.isFile) return "skipped";
    if (content === undefined) {
      if (info?.size !== file.bytes || !await this.#isEqual(file, path, state)) return "needed";
      await updateAttributes(join(dir, name), { mode, modifiedAt });
      return "unchanged";
    }
    if (content.length !== file.bytes || hash("sha256", content, "hex") !== file.sha256) {
      return "skipped";
    }
    const allowance = state.allowances.getOrInsertComputed(
      dir,
      () => new WriteAllowance(diskOf(disks, dir)),
    );
    if (allowance.take(content.length, name) !== undefined) return "skipped";
    const part = partOf(dir, name, file.transfer);
    await receiver.sweeper.prepare(dir, part);
    using claim = receiver.claim(part);
    if (claim === undefined) return "skipped";
    await writeThroughPartial(part, join(dir, name), { content, mode, modifiedAt });
    state.changed.add(dir);
    return "stored";
  }

  async #isEqual(file: OfferedFile, path: string, { known }: StoreState): Promise<boolean> {
    if (!this.#setup.mayRead) return false;
    using open = await this.#setup.folder.read(path, known);
    const content = open.info.size === file.bytes ? await contentOf(open) : undefined;
    return content !== undefined && hash("sha256", content, "hex") === file.sha256;
  }
}

/** Calls `work` for the files below a folder. An error ends the work on that file only. */
function eachFile<File extends { readonly name: string }>(
  folder: string,
  files: readonly File[],
  work: (file: File, path: string, at: number) => Promise<void>,
): Promise<void> {
  return forEachConcurrently(files.entries(), batchLimits.concurrency, async ([at, file]) => {
    const path = folder === "" ? file.name : `${folder}/${file.name}`;
    if (path.length <= maxPath) await work(file, path, at).catch(() => {});
  });
}

/** Reads a small file. Returns undefined if its size is no longer that at its opening. */
async function contentOf({ file, info }: OpenFile): Promise<Uint8Array | undefined> {
  const buffer = new Uint8Array(info.size + 1);
  const count = await file.read(buffer) ?? 0;
  return count === info.size ? buffer.subarray(0, count) : undefined;
}
