/**
 * Files that are asked for: each is sent back to whoever asked, as a transfer.
 *
 * A file has a version, which changes when it does. A transfer that resumes names the version that
 * it began with, so that no file is put together from two. What was sent from the beginning has its
 * SHA-256 remembered; for others the file is read once more.
 */
import { textOf } from "@mycnet/protocols/text";
import { createHash } from "node:crypto";
import { join } from "node:path";
import type { Bulk } from "../../../core/contracts/bulk.ts";
import { MycnetError } from "../../../core/kernel/errors.ts";
import type { Host } from "../../../core/kernel/host.ts";
import { look } from "../../shared/state_files.ts";
import {
  diskError,
  type Folder,
  hashFile,
  isName,
  isPart,
  type OpenFile,
  pieceBytes,
} from "./folder.ts";
import { LruCache } from "../../shared/lru_cache.ts";
import { type Answer, pageNames, type Question } from "./protocol.ts";

/** Digests that are remembered. */
const maxDigests = 64;

/** What files are sent with. */
export interface SenderSetup {
  readonly host: Pick<Host, "log">;
  readonly folder: Folder;
  readonly bulk: Bulk;
  readonly signal: AbortSignal;
}

/** Sends files. */
export class Sender {
  readonly #setup: SenderSetup;
  readonly #digests = new LruCache<string>(maxDigests);

  constructor(setup: SenderSetup) {
    this.#setup = setup;
  }

  /** What a file or folder is like. */
  async stat({ path }: Question<"stat">): Promise<Answer<"stat">> {
    try {
      return statOf((await this.#setup.folder.look(path)).info);
    } catch (error) {
      throw diskError(error, path);
    }
  }

  /** Starts a transfer to a node and says of how many bytes. What becomes of it, that node sees. */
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
    const hash = offset === 0 ? createHash("sha256") : undefined;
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
      sha256 = (await hashFile(open.file)).hash.digest("hex");
      this.#digests.set(key, sha256);
    }
    return { sha256 };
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

/** What is said of a file or folder. */
export function statOf({ isFile, size, mtime, ino, mode }: Deno.FileInfo): Answer<"stat"> {
  return {
    kind: isFile ? "file" : "folder",
    size: isFile ? size : 0,
    version: `${size}-${mtime?.getTime() ?? 0}-${ino ?? 0}`,
    mode: (mode ?? 0o644) & 0o777,
  };
}

/** The next `bytes` of a file, in pieces of their own: they are on their way while the next is read. */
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

// What is in a folder, page by page in the order of names.
//
// A page begins behind a name, so what comes and goes meanwhile moves nothing: whatever is there
// from the first page to the last is listed once. A file system has no such order, so a scan reads
// the whole folder and keeps the first names behind the one asked for, a window of them; the pages
// that follow come out of it, and a folder of n names is scanned about n / `windowNames` times.
// Windows are few and scans go one after the other, so that memory is bounded whatever a folder
// holds and however many ask. A window that is gone is scanned again.
//
// Links, sockets and the like are counted and passed over, names that no path may have are told. Parts
// of files that are under way are not even that.

/** Names that a scan keeps; while it runs, twice as many. */
const windowNames = 32_768;
/** Windows that are remembered. */
const maxWindows = 8;

/** Some names of a folder, without a gap. */
interface Window {
  /** They begin behind this one. */
  readonly after: string;
  /** In order. */
  readonly names: readonly string[];
  /** Whether there is nothing behind the last. */
  readonly isEnd: boolean;
}

/** Lists folders. */
export class FolderReader {
  readonly #folder: Folder;
  readonly #windowNames: number;
  readonly #windows = new LruCache<Window>(maxWindows);
  #scanning: Promise<unknown> = Promise.resolve();

  /** @param most names that a scan keeps, at least a page. */
  constructor(folder: Folder, most: number = windowNames) {
    this.#folder = folder;
    this.#windowNames = most;
  }

  /** A page, for the node `asker`. @throws `invalid_argument` for what is no folder; as Folder.look. */
  async list({ path, after = "" }: Question<"list">, asker: string): Promise<Answer<"list">> {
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
    // A listing that begins sees what is there now.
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
      if (name <= after || isPart(name) || (last !== undefined && name > last)) continue;
      names.push(name);
      if (names.length >= 2 * most) cut();
    }
    cut();
    return { after, names, isEnd: last === undefined };
  }
}

/** Where names behind `after` begin. */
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
  const skipped = { links: 0, special: 0 };
  const infos = await Promise.all(
    names.map((name) => isName(name) ? look(join(at, name)) : undefined),
  );
  for (const [index, name] of names.entries()) {
    const info = infos[index];
    if (!isName(name)) unfit.push(name);
    else if (info === undefined) {
      // A name that is not UTF-8 opens nothing. Else it has gone since the scan.
      if (name.includes("\ufffd")) unfit.push(name);
    } else if (info.isSymlink) skipped.links++;
    else if (!info.isFile && !info.isDirectory) skipped.special++;
    else if (!await folder.isPrivate(join(at, name), info)) entries.push({ name, ...statOf(info) });
  }
  return { entries, unfit, skipped };
}
