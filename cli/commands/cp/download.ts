/**
 * Downloads files and folders from a node.
 *
 * Bytes are written to a partial file next to the destination, named after the source's node, path
 * and version. A killed command therefore resumes when it is run again, and a file that has changed
 * starts over, and replaces the earlier partial file. The partial file is renamed to the destination only if its SHA-256 matches the
 * node's.
 */
import { basename, dirname, join, resolve, sep } from "node:path";
import { codeOf, MycnetError, textOf } from "../../../core/mod.ts";
import { megabytes } from "../../../plugins/shared/storage/disk_reserve.ts";
import { measureDisk } from "../../../plugins/shared/storage/disk_size.ts";
import {
  partialPath,
  setModifiedAt,
  updateAttributes,
} from "../../../plugins/shared/storage/partial_files.ts";
import { ignoreNotFound } from "../../../plugins/shared/storage/state_files.ts";
import {
  type CopiedTree,
  type CopyContext,
  type CopyResult,
  idOf,
  retrying,
  retryRequest,
  RunningHash,
} from "./copying.ts";
import { downloadBatch } from "./download_batch.ts";
import { Leftovers } from "./leftovers.ts";
import { isFolderError, openLocal } from "./local_files.ts";
import type { RemotePath } from "./paths.ts";
import { copyTree, type Entry, joinRelative, type Page, type TreeProgress } from "./tree.ts";
import { wholeFileTimeoutMs } from "./upload.ts";

/** The metadata of a remote file or folder. */
export interface Stat {
  readonly kind: "file" | "folder";
  readonly size: number;
  readonly version: string;
  readonly mode: number;
  readonly modifiedAt: number;
}

/** The errors after which a partial file is of no use, or takes room that others need. */
const finalCodes: readonly unknown[] = ["corrupted", "not_found", "too_large", "ENOSPC", "EDQUOT"];

/** Downloads a file to a path, or into a folder. */
export async function download(
  copying: CopyContext,
  from: RemotePath,
  to: string,
): Promise<CopyResult> {
  return await downloadTo(copying, from, await destinationOf(from, to), new Leftovers());
}

/** Downloads a file to an exact path, replacing any file there. */
async function downloadTo(
  copying: CopyContext,
  from: RemotePath,
  place: string,
  leftovers: Leftovers,
): Promise<CopyResult> {
  await checkReplaceable(place);
  let partial: string | undefined;
  let resumedAt: number | undefined;
  const attempt = async () => {
    const stat = await requestStat(copying, from);
    if (stat.kind === "folder") throw isFolderError(`${from.node}:${from.path}`);
    copying.progress.total = stat.size;
    const earlier = partial;
    partial = partialPath(place, idOf(from.node, from.path, stat.version));
    if (earlier !== undefined && earlier !== partial) await removePartial(earlier);
    await leftovers.removeOthers(partial);
    const equal = copying.skipEqual ? await equalDigest(copying, from, stat, place) : undefined;
    if (equal !== undefined) {
      await removePartial(partial);
      const modifiedAt = copying.preserve ? stat.modifiedAt : undefined;
      await updateAttributes(place, { mode: stat.mode, modifiedAt });
      return { bytes: stat.size, sha256: equal, isUnchanged: true as const };
    }
    const sha256 = await fillPartial(copying, from, stat, partial, (it) => resumedAt ??= it);
    await Deno.rename(partial, place);
    return { bytes: stat.size, sha256 };
  };
  try {
    const { value, attempts } = await retrying(copying, attempt);
    return { ...value, resumedAt: resumedAt ?? 0, attempts };
  } catch (error) {
    if (partial !== undefined && finalCodes.includes(codeOf(error))) await removePartial(partial);
    throw error;
  }
}

/** Makes a partial file a durable copy, and returns its SHA-256. @throws `corrupted`. */
async function fillPartial(
  copying: CopyContext,
  from: RemotePath,
  stat: Stat,
  path: string,
  onResume: (offset: number) => void,
): Promise<string> {
  using part = await openPart(path);
  const offset = Math.min((await part.stat()).size, stat.size);
  // Bytes beyond the expected size would stay in the file without being hashed.
  await part.truncate(offset);
  checkRoom(dirname(path), stat.size - offset);
  onResume(offset);
  copying.progress.bytes = offset;
  const hash = new RunningHash();
  await hash.catchUp(part, offset);
  await receive(copying, from, stat, part, hash);
  const sha256 = await digestOf(copying, from, stat);
  if (hash.bytes !== stat.size || hash.digest() !== sha256) {
    throw new MycnetError("corrupted", `the download of ${from.path} does not match its checksum`);
  }
  if (Deno.build.os !== "windows") await Deno.chmod(path, stat.mode & 0o777);
  if (copying.preserve) await setModifiedAt(path, stat.modifiedAt);
  await part.sync();
  return sha256;
}

function checkRoom(folder: string, bytes: number): void {
  const lacking = bytes - (measureDisk(folder)?.freeBytes ?? Infinity);
  if (lacking <= 0) return;
  throw new MycnetError("too_large", `${folder} lacks ${megabytes(lacking)} of free disk space`, {
    remedy: "Free some space, or choose another destination.",
  });
}

/** The finished file is renamed to its destination, which would replace a pipe or a device. */
async function checkReplaceable(place: string): Promise<void> {
  const there = await Deno.lstat(place).catch(() => undefined);
  if (there !== undefined && !there.isFile && !there.isSymlink) throw notRegularError(place);
}

function notRegularError(place: string): MycnetError {
  return new MycnetError("usage", `${place} exists and is not a regular file`, {
    remedy: "Download to a file. It is verified before it gets its name.",
  });
}

async function removePartial(path: string): Promise<void> {
  await Deno.remove(path).catch(ignoreNotFound);
}

/** Fetches the SHA-256 of the remote file. */
async function digestOf(
  { client }: CopyContext,
  from: RemotePath,
  { version }: Stat,
): Promise<string> {
  const { sha256 } = await client.call("GET /api/v1/files/:node?op=digest", {
    params: { node: from.node },
    query: { path: from.path, version },
    limitMs: wholeFileTimeoutMs,
  });
  return sha256;
}

/** Returns the SHA-256 of the local file if it equals that of the remote file. */
async function equalDigest(
  copying: CopyContext,
  from: RemotePath,
  stat: Stat,
  place: string,
): Promise<string | undefined> {
  const there = await Deno.lstat(place).catch(() => undefined);
  if (there === undefined || !there.isFile || there.size !== stat.size) return undefined;
  const sha256 = await digestOf(copying, from, stat);
  const hash = new RunningHash();
  using file = await openLocal(place);
  await hash.catchUp(file, stat.size);
  return hash.bytes === stat.size && hash.digest() === sha256 ? sha256 : undefined;
}

/** Downloads the remaining bytes into the partial file. */
async function receive(
  { client, progress, signal }: CopyContext,
  from: RemotePath,
  { size, version }: Stat,
  part: Deno.FsFile,
  hash: RunningHash,
): Promise<void> {
  let at = hash.bytes;
  if (at === size) return;
  const response = await client.request("GET /api/v1/files/:node?op=read", {
    params: { node: from.node },
    query: { path: from.path, version, offset: at },
    headers: { accept: "application/octet-stream" },
  });
  for await (const piece of response.body ?? []) {
    signal.throwIfAborted();
    if (at + piece.length > size) {
      throw new MycnetError("corrupted", `received more than the ${size} bytes of ${from.path}`);
    }
    for (let rest = piece; rest.length > 0;) rest = rest.subarray(await part.write(rest));
    hash.update(at, piece);
    at += piece.length;
    progress.bytes = at;
  }
  if (at !== size) {
    throw new MycnetError("link_lost", `the download ended at byte ${at} of ${size}`);
  }
}

/** Returns the destination path. It follows a link, and appends the source's name to a folder. */
export async function destinationOf(from: RemotePath, to: string): Promise<string> {
  let there: Deno.FileInfo;
  try {
    there = await Deno.stat(to);
  } catch (error) {
    if (!(error instanceof Deno.errors.NotFound)) throw unwritableError(to, error);
    await checkFolderExists(to.endsWith(sep) ? resolve(to) : dirname(to));
    return to;
  }
  if (there.isDirectory) return join(to, basename(from.path));
  if (!there.isFile) throw notRegularError(to);
  return await Deno.realPath(to);
}

async function checkFolderExists(folder: string): Promise<void> {
  if (await Deno.stat(folder).catch(ignoreNotFound) !== undefined) return;
  throw new MycnetError("usage", `the folder ${folder} does not exist`, {
    remedy: "Create it first.",
  });
}

async function openPart(at: string): Promise<Deno.FsFile> {
  try {
    return await Deno.open(at, { read: true, write: true, create: true, mode: 0o600 });
  } catch (error) {
    throw unwritableError(at, error);
  }
}

/** The error for a path that cannot be written. */
export function unwritableError(path: string, error: unknown): MycnetError {
  const why = textOf(error);
  return new MycnetError("usage", `${path} cannot be written: ${why}`);
}

/**
 * Downloading a folder.
 *
 * If the destination folder exists, the source is copied into it under its own name. Otherwise the
 * copy becomes the destination. A newly created destination has an empty marker file next to it
 * until the copy is complete, so that a rerun resumes and does not mistake it for a folder that
 * existed before. Only the symbolic links in the path on the command line are followed.
 */

/** The owner needs these permissions to write files into a created folder. */
const ownersMode = 0o700;

/** Fetches the metadata of a remote path, with retries. */
export function statOf(copying: CopyContext, from: RemotePath): Promise<Stat> {
  return retryRequest(copying, () => requestStat(copying, from));
}

/**
 * Downloads a folder.
 * @param keep its name inside an existing destination; undefined copies only its contents.
 * @param mode the folder's permission bits.
 */
export async function downloadTree(
  copying: CopyContext & { readonly progress: TreeProgress },
  from: RemotePath,
  to: string,
  keep: string | undefined,
  mode: number,
): Promise<CopiedTree> {
  // The marker that the destination was created by this copy.
  const note = keep === undefined
    ? undefined
    : partialPath(to, idOf("folder", from.node, from.path).slice(0, 16));
  const root = await rootOf(to, keep, note, mode);
  const place = (path: string): RemotePath => ({
    node: from.node,
    path: joinRelative(from.path, path),
  });
  const leftovers = new Leftovers();
  const copied = await copyTree(copying, {
    pages: (folder) => remotePages(copying, place(folder)),
    make: (folder, mode) => makeFolder(join(root, folder), mode),
    copy: (copying, file) => downloadTo(copying, place(file), join(root, file), leftovers),
    copyBatch: (copying, files) => downloadBatch(copying, from, root, files, leftovers),
    probe: () => requestStat(copying, from),
  });
  if (note !== undefined && root === to && copied.failed === 0 && copied.ended === undefined) {
    await Deno.remove(note).catch(ignoreNotFound);
  }
  return copied;
}

/** Determines and creates the folder that receives the contents. */
async function rootOf(
  to: string,
  keep: string | undefined,
  note: string | undefined,
  mode: number,
): Promise<string> {
  try {
    const there = await Deno.stat(to).catch(ignoreNotFound);
    if (there === undefined) {
      if (note !== undefined) await Deno.writeFile(note, new Uint8Array(), { mode: 0o600 });
      await Deno.mkdir(to, { mode: mode | ownersMode });
      return to;
    }
    if (there.isDirectory && keep === undefined) return to;
    if (there.isDirectory && await Deno.lstat(note!).catch(ignoreNotFound) !== undefined) return to;
  } catch (error) {
    throw unwritableError(to, error);
  }
  const root = keep === undefined ? to : join(to, keep);
  await makeFolder(root, mode);
  return root;
}

/** Creates a folder unless it exists. */
async function makeFolder(at: string, mode: number): Promise<void> {
  try {
    await Deno.mkdir(at, { mode: (mode & 0o777) | ownersMode });
  } catch (error) {
    const there = await Deno.lstat(at).catch(() => undefined);
    if (there?.isDirectory) return;
    if (there === undefined) throw unwritableError(at, error);
    throw new MycnetError(
      "usage",
      there.isSymlink
        ? `${at} is a symbolic link, which is not followed`
        : `${at} exists and is not a folder`,
    );
  }
}

/** Lists a remote folder, in order of name. */
export async function* remotePages(
  copying: CopyContext,
  from: RemotePath,
): AsyncGenerator<Page> {
  let after: string | undefined;
  do {
    // The node reads the whole folder, which can take long.
    const page = await retryRequest(
      copying,
      () =>
        copying.client.call("GET /api/v1/files/:node?op=list", {
          params: { node: from.node },
          query: { path: from.path, after },
          limitMs: wholeFileTimeoutMs,
        }),
    );
    if (page.next !== undefined && after !== undefined && page.next <= after) {
      throw new MycnetError("corrupted", `the listing of ${from.path} repeats itself`);
    }
    const entries = page.entries.filter(isValidName);
    const unfit = page.entries.filter((it) => !isValidName(it)).map(({ name }) => name);
    yield { ...page, entries, unfit: [...page.unfit, ...unfit] };
    after = page.next;
  } while (after !== undefined);
}

/** Whether a name is one valid path segment on this system. The node may run on another system. */
function isValidName({ name }: Entry): boolean {
  const unfit = Deno.build.os === "windows" ? /[\p{Cc}\\/:*?"<>|]|[. ]$/u : /[\0/]/;
  return name !== "" && name !== "." && name !== ".." && !unfit.test(name);
}

function requestStat({ client }: CopyContext, from: RemotePath): Promise<Stat> {
  return client.call("GET /api/v1/files/:node?op=stat", {
    params: { node: from.node },
    query: { path: from.path },
  });
}
