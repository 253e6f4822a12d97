/**
 * Sends requested files to the requester as bulk transfers.
 *
 * A file's version changes with the file. A resumed transfer names its original version, so a copy
 * never mixes two versions. The SHA-256 of a file sent from offset 0 is cached; otherwise `digest`
 * reads the file again.
 */
import { createHash } from "node:crypto";
import { join } from "node:path";
import { type Bulk, type Host, MycnetError, textOf } from "../../../../core/mod.ts";
import { isPartial } from "../../../shared/storage/partial_files.ts";
import { lstatIfExists } from "../../../shared/storage/state_files.ts";
import { diskError, type Folder, hashFile, isName, type OpenFile, pieceBytes } from "./folder.ts";
import { LruCache } from "../../../shared/collections/lru_cache.ts";
import { type Answer, pageNames, type Question } from "./protocol.ts";

/** Maximum cached digests. */
const maxDigests = 64;
/** Deno gives a change time in whole seconds, and some file systems in steps of two. In ms. */
const changeTimeStepMs = 2000;

export interface SenderSetup {
  readonly host: Pick<Host, "log" | "wallTime">;
  readonly folder: Folder;
  readonly bulk: Bulk;
  readonly signal: AbortSignal;
}

/** Handles `stat`, `fetch` and `digest`. */
export class Sender {
  readonly #setup: SenderSetup;
  readonly #digests = new LruCache<string>(maxDigests);

  constructor(setup: SenderSetup) {
    this.#setup = setup;
  }

  async stat({ path }: Question<"stat">): Promise<Answer<"stat">> {
    try {
      return statOf((await this.#setup.folder.look(path)).info);
    } catch (error) {
      throw diskError(error, path);
    }
  }

  /** Starts a transfer and returns its length. Only the receiving node learns the outcome. */
  async fetch(
    { path, offset, version, reply }: Question<"fetch">,
    to: string,
  ): Promise<{ bytes: number }> {
    const open = await this.#open(path, version);
    const { size } = open.info;
    if (offset > size) {
      open[Symbol.dispose]();
      throw new MycnetError(
        "invalid_argument",
        `offset: ${offset} is past the end of the file (${size} bytes)`,
      );
    }
    const { bulk, host, signal } = this.#setup;
    const hash = offset === 0 && this.#isSettled(open) ? createHash("sha256") : undefined;
    bulk.send(to, reply, async () => {
      await open.file.seek(offset, Deno.SeekMode.Start);
      return fileStream(open.file, size - offset, (piece) => hash?.update(piece));
    }, { total: size - offset, signal })
      .then(() => {
        if (hash !== undefined) this.#digests.set(`${version} ${path}`, hash.digest("hex"));
      })
      .catch((error) =>
        host.log.debug("File was not sent completely.", { to, error: textOf(error) })
      )
      .finally(() => open[Symbol.dispose]());
    return { bytes: size - offset };
  }

  /** The SHA-256 of a file. */
  async digest({ path, version }: Question<"digest">): Promise<{ sha256: string }> {
    using open = await this.#open(path, version);
    const key = `${version} ${path}`;
    let sha256 = this.#digests.get(key);
    if (sha256 === undefined) {
      const isSettled = this.#isSettled(open);
      sha256 = (await hashFile(open.file)).hash.digest("hex");
      if (isSettled) this.#digests.set(key, sha256);
    }
    return { sha256 };
  }

  /** True if any later change gives the file another version, so that its digest may be cached. */
  #isSettled({ info }: OpenFile): boolean {
    return this.#setup.host.wallTime() - (info.ctime?.getTime() ?? 0) > changeTimeStepMs;
  }

  async #open(path: string, version: string): Promise<OpenFile> {
    let open: OpenFile;
    try {
      open = await this.#setup.folder.read(path);
    } catch (error) {
      throw diskError(error, path);
    }
    if (statOf(open.info).version === version) return open;
    open[Symbol.dispose]();
    throw new MycnetError("corrupted", `${JSON.stringify(path)} changed during the transfer`);
  }
}

/** Converts file metadata to a `stat` response. */
export function statOf(info: Deno.FileInfo): Answer<"stat"> {
  const { isFile, size, mtime, ctime, ino, mode } = info;
  return {
    kind: isFile ? "file" : "folder",
    size: isFile ? size : 0,
    // A program can set a file's modification time back, but not its change time.
    version: `${size}-${mtime?.getTime() ?? 0}-${ino ?? 0}-${ctime?.getTime() ?? 0}`,
    mode: (mode ?? 0o644) & 0o777,
    modifiedAt: mtime?.getTime() ?? 0,
  };
}

/**
 * Streams the next `bytes` of a file. Each piece has its own buffer, since it is in flight during
 * the next read.
 */
function fileStream(
  file: Deno.FsFile,
  bytes: number,
  seen: (piece: Uint8Array) => void,
): ReadableStream<Uint8Array> {
  let left = bytes;
  return new ReadableStream({
    async pull(controller) {
      const buffer = new Uint8Array(Math.min(pieceBytes, left));
      const count = left === 0 ? null : await file.read(buffer);
      if (count === null) return controller.close();
      const piece = buffer.subarray(0, count);
      left -= count;
      seen(piece);
      controller.enqueue(piece);
    },
  }, { highWaterMark: 1 });
}

// Paginated folder listings, sorted by name.
//
// A page starts after a name, so an entry that exists throughout a listing appears exactly once.
// File systems do not sort, so a scan reads the whole folder and keeps a window of the first names
// after the cursor. Later pages come from that window, and a folder of n names is scanned about n /
// `windowNames` times. Few windows are cached and scans run one at a time, which bounds memory for
// any folder size and number of requesters. An evicted window is scanned again.
//
// Links and special files are counted and skipped. Invalid names are reported. Partial files are
// omitted entirely.

/** Names kept by a scan. It holds twice as many while it runs. */
const windowNames = 32_768;
/** Maximum cached windows. */
const maxWindows = 8;

/** A contiguous range of a folder's sorted names. */
interface Window {
  /** The range starts after this name. */
  readonly after: string;
  readonly names: readonly string[];
  /** Whether the range reaches the folder's last name. */
  readonly isEnd: boolean;
}

/** Lists folders. */
export class FolderReader {
  readonly #folder: Folder;
  readonly #windowNames: number;
  readonly #windows = new LruCache<Window>(maxWindows);
  #scanning: Promise<unknown> = Promise.resolve();

  /** @param most Names kept by a scan; at least one page. */
  constructor(folder: Folder, most: number = windowNames) {
    this.#folder = folder;
    this.#windowNames = most;
  }

  /**
   * Returns one page for the node `asker`. @throws Like `Folder.look`, and `invalid_argument` for a
   * file.
   */
  async list(question: Question<"list">, asker: string): Promise<Answer<"list">> {
    const { path, after = "" } = question;
    try {
      const { at, info } = await this.#folder.look(path);
      if (!info.isDirectory) {
        throw new MycnetError("invalid_argument", `path: ${JSON.stringify(path)} is not a folder`);
      }
      const { names, isEnd } = await this.#window(`${asker} ${path}`, at, after);
      const from = firstBehind(names, after);
      const to = Math.min(from + pageNames, names.length);
      const page = await pageOf(this.#folder, at, names.slice(from, to));
      return isEnd && to === names.length ? page : { ...page, next: names[to - 1] };
    } catch (error) {
      throw diskError(error, path);
    }
  }

  async #window(key: string, at: string, after: string): Promise<Window> {
    // A new listing always scans again.
    const known = after === "" ? undefined : this.#windows.get(key);
    if (known !== undefined && known.after <= after) {
      if (known.isEnd || after < known.names.at(-1)!) return known;
    }
    const scan = this.#scanning.then(() => this.#scan(at, after));
    this.#scanning = scan.catch(() => {});
    const window = await scan;
    if (window.names.length > pageNames) this.#windows.set(key, window);
    else this.#windows.delete(key);
    return window;
  }

  async #scan(at: string, after: string): Promise<Window> {
    const most = this.#windowNames;
    const names: string[] = [];
    let last: string | undefined;
    const cut = () => {
      names.sort();
      if (names.length <= most) return;
      names.length = most;
      last = names[most - 1];
    };
    for await (const { name } of Deno.readDir(at)) {
      if (name <= after || isPartial(name) || (last !== undefined && name > last)) continue;
      names.push(name);
      if (names.length >= 2 * most) cut();
    }
    cut();
    return { after, names, isEnd: last === undefined };
  }
}

/** The index of the first name greater than `after`. */
function firstBehind(names: readonly string[], after: string): number {
  let low = 0;
  let high = names.length;
  while (low < high) {
    const middle = (low + high) >>> 1;
    if (names[middle] <= after) low = middle + 1;
    else high = middle;
  }
  return low;
}

async function pageOf(
  folder: Folder,
  at: string,
  names: readonly string[],
): Promise<Answer<"list">> {
  const entries: Answer<"list">["entries"][number][] = [];
  const unfit: string[] = [];
  const links: string[] = [];
  let special = 0;
  const infos = await Promise.all(
    names.map((name) => isName(name) ? lstatIfExists(join(at, name)) : undefined),
  );
  for (const [index, name] of names.entries()) {
    const info = infos[index];
    if (!isName(name)) unfit.push(name);
    else if (info === undefined) {
      // Either the name is not UTF-8 and cannot be opened, or the entry was deleted after the scan.
      if (name.includes("\ufffd")) unfit.push(name);
    } else if (info.isSymlink) links.push(name);
    else if (!info.isFile && !info.isDirectory) special++;
    else if (!await folder.isPrivate(join(at, name), info)) entries.push({ name, ...statOf(info) });
  }
  return { entries, unfit, skipped: { links: links.length, special }, links };
}
