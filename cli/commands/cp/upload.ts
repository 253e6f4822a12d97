/**
 * Uploads files and folders to a node.
 *
 * A file is sent in chunks, one request each, and the response acknowledges the chunk. A single
 * streamed body would not do: Deno's HTTP client reads it faster than the server does, and slows
 * down as the backlog grows. After an interruption the receiver is asked for its offset. The final
 * commit moves the file to its destination if the SHA-256 matches.
 *
 * The transfer id is derived from the file (path, size, modification time) and the destination, so
 * a killed command resumes when it is run again. Standard input can be read only once: it resumes
 * after an interruption, but not after the command has exited.
 */
import { createHash } from "node:crypto";
import { join } from "node:path";
import { codeOf, MycnetError, textOf } from "../../../core/mod.ts";
import { lstatIfExists } from "../../../plugins/shared/storage/state_files.ts";
import type { AdminClient } from "../../admin_client.ts";
import {
  type CopiedTree,
  type CopyContext,
  type CopyResult,
  partialSuffix,
  retrying,
  retryRequest,
  RunningHash,
} from "./copying.ts";
import type { RemotePath } from "./paths.ts";
import { copyTree, type Entry, joinRelative, type Page, type TreeProgress } from "./tree.ts";
import type { BodyOf } from "../../../plugins/catalog/admin_api.ts";

/** The timeout for the receiver to verify and sync a whole file, in ms. */
export const wholeFileTimeoutMs: number = 10 * 60_000;
/** Bytes in one request. */
const chunkBytes = 4 * 1024 * 1024;
/** The timeout for one chunk, in ms. The nodes detect a stalled transfer themselves. */
const chunkTimeoutMs = 10 * 60_000;

/** A chunk that can be a request body. */
type Chunk = Uint8Array<ArrayBuffer>;

/** The data to upload, read chunk by chunk. */
interface Source {
  /** Hashes the whole source. Present only if it can be read more than once. */
  readAll?(): Promise<void>;
  /** Returns the chunk at `offset`, which is valid until the next call and empty at the end. */
  piece(offset: number): Promise<Chunk>;
  /** The size in bytes, if known. */
  readonly total: number | undefined;
  /** The hash of the bytes read so far. */
  readonly hash: RunningHash;
}

/** Copies a file. */
export async function uploadFile(
  copying: CopyContext,
  from: string,
  to: RemotePath,
): Promise<CopyResult> {
  using file = await openLocal(from);
  const before = await file.stat();
  const hash = new RunningHash();
  const buffer = new Uint8Array(Math.min(chunkBytes, Math.max(1, before.size)));
  const source: Source = {
    total: before.size,
    hash,
    readAll: () => hash.catchUp(file, before.size),
    async piece(offset) {
      await hash.catchUp(file, offset);
      const piece = await fill(buffer, (rest) => file.read(rest));
      hash.update(offset, piece);
      return piece;
    },
  };
  copying.progress.total = before.size;
  const sent = await send(copying, source, fileTransferId(from, before, to), to, async () => {
    const now = await file.stat();
    if (now.size === before.size && now.mtime?.getTime() === before.mtime?.getTime()) {
      return (before.mode ?? 0o644) & 0o777;
    }
    throw new MycnetError("corrupted", `${from} changed while it was being copied`, {
      remedy: "Copy it again when it is no longer being written.",
    });
  });
  return sent;
}

/** Copies a stream that can be read once. */
export async function uploadStream(
  copying: CopyContext,
  from: ReadableStream<Uint8Array>,
  to: RemotePath,
): Promise<CopyResult> {
  const reader = from.getReader();
  const hash = new RunningHash();
  const buffer = new Uint8Array(chunkBytes);
  let rest: Uint8Array = new Uint8Array();
  let piece: Chunk = buffer.subarray(0, 0);
  let start = 0;
  const read = async (into: Uint8Array): Promise<number | null> => {
    while (rest.length === 0) {
      const { done, value } = await reader.read();
      if (done) return null;
      rest = value;
    }
    const part = rest.subarray(0, into.length);
    into.set(part);
    rest = rest.subarray(part.length);
    return part.length;
  };
  const source: Source = {
    total: undefined,
    hash,
    async piece(offset) {
      if (offset >= start && offset < start + piece.length) return piece.subarray(offset - start);
      if (offset !== start + piece.length) {
        throw new MycnetError(
          "corrupted",
          `the receiver wants to resume at byte ${offset}, which is no longer available`,
        );
      }
      start = offset;
      piece = await fill(buffer, read);
      hash.update(offset, piece);
      return piece;
    },
  };
  try {
    return await send(copying, source, copying.host.id(), to, () => Promise.resolve(undefined));
  } finally {
    await reader.cancel().catch(() => {});
  }
}

/** Sends the missing bytes, with retries, and commits the file. */
async function send(
  copying: CopyContext,
  source: Source,
  transfer: string,
  to: RemotePath,
  finished: () => Promise<number | undefined>,
): Promise<CopyResult> {
  const { client, progress, signal } = copying;
  const { piece, total, hash } = source;
  let resumedAt: number | undefined;
  let hasSent = false;
  const commit = (body: BodyOf<"POST /api/v1/files/:node">) =>
    client.call("POST /api/v1/files/:node", {
      params: { node: to.node },
      query: { path: to.path, transfer },
      body,
      limitMs: wholeFileTimeoutMs,
    });
  const { value, attempts } = await retrying(copying, async () => {
    let { bytes: offset, inPlace } = await client.call("GET /api/v1/files/:node?op=have", {
      params: { node: to.node },
      query: { path: to.path, transfer, total },
      limitMs: wholeFileTimeoutMs,
    });
    resumedAt ??= offset;
    const wholeOf = async (bytes: number) => {
      const mode = await finished();
      return { bytes, sha256: hash.digest(), ...(mode === undefined ? {} : { mode }) };
    };
    if (copying.skipEqual && offset === 0 && inPlace === total && source.readAll !== undefined) {
      await source.readAll();
      // With no bytes sent, a commit succeeds only if the destination is identical.
      const isThere = await commit(await wholeOf(hash.bytes))
        .then(() => true, unlessDifferent);
      // If an earlier attempt sent bytes, it wrote the file and only the response was lost.
      if (isThere) return { bytes: hash.bytes, ...(hasSent ? {} : { isUnchanged: true as const }) };
    }
    while (true) {
      progress.bytes = offset;
      signal.throwIfAborted();
      const body = await piece(offset);
      // An empty file is sent as one empty chunk.
      if (body.length === 0 && offset > 0) break;
      hasSent = true;
      await put(client, to, { transfer, offset, end: offset + body.length }, body);
      offset += body.length;
      if (body.length === 0) break;
    }
    await commit(await wholeOf(offset));
    return { bytes: offset };
  });
  return { ...value, sha256: hash.digest(), resumedAt: resumedAt ?? 0, attempts };
}

async function put(
  client: AdminClient,
  to: RemotePath,
  query: { readonly transfer: string; readonly offset: number; readonly end: number },
  body: Chunk,
): Promise<void> {
  await client.call("PUT /api/v1/files/:node", {
    params: { node: to.node },
    query: { path: to.path, ...query },
    rawBody: body,
    headers: { "content-type": "application/octet-stream" },
    limitMs: chunkTimeoutMs,
  });
}

/** Returns false for the errors of a commit whose destination is missing or differs. */
function unlessDifferent(error: unknown): false {
  const code = codeOf(error);
  if (code === "not_found" || code === "corrupted") return false;
  throw error;
}

/** Reads until the buffer is full or the input ends. */
async function fill(
  buffer: Chunk,
  read: (rest: Uint8Array) => Promise<number | null>,
): Promise<Chunk> {
  let filled = 0;
  while (filled < buffer.length) {
    const count = await read(buffer.subarray(filled));
    if (count === null) break;
    filled += count;
  }
  return buffer.subarray(0, filled);
}

/** The error for a folder given without `--recursive`. */
export function isFolderError(place: string): MycnetError {
  return new MycnetError("usage", `${place} is a folder`, {
    remedy: "To copy a folder, use mycnet cp -r (--recursive).",
  });
}

/** Opens a local file for reading. @throws `usage`. */
export async function openLocal(path: string): Promise<Deno.FsFile> {
  try {
    // Stat first: opening a FIFO blocks until it has a writer.
    const { isFile, isDirectory } = await Deno.stat(path);
    if (isFile) return await Deno.open(path);
    if (isDirectory) throw isFolderError(path);
  } catch (error) {
    if (codeOf(error) === "usage") throw error;
    throw new MycnetError("usage", `${path} cannot be read: ${textOf(error)}`);
  }
  throw new MycnetError("usage", `${path} is not a regular file`, {
    remedy: "To copy from a pipe, use standard input: mycnet cp - <node>:<path>.",
  });
}

/** Returns a transfer id that is stable for the same file and destination. */
function fileTransferId(from: string, { size, mtime, ino }: Deno.FileInfo, to: RemotePath): string {
  const parts = [from, size, mtime?.getTime(), ino, to.node, to.path];
  return createHash("sha256").update(JSON.stringify(parts)).digest("hex").slice(0, 32);
}

/**
 * Uploading a folder.
 *
 * If the destination folder exists, the source is copied into it under its own name. Otherwise the
 * copy becomes the destination. The node is told which transfer created the folder and when that
 * transfer is complete, so that a rerun resumes and does not mistake it for a folder that existed
 * before.
 */

/** The number of entries in a page of a local listing. */
const pageSize = 512;

/**
 * Uploads a folder.
 * @param keep its name inside an existing destination; undefined copies only its contents.
 */
export async function uploadTree(
  copying: CopyContext & { readonly progress: TreeProgress },
  from: string,
  to: RemotePath,
  keep: string | undefined,
): Promise<CopiedTree> {
  const { client } = copying;
  const { ino, mode } = await Deno.stat(from);
  const make = async ({ node, path }: RemotePath, mode: number | null, transfer?: string) => {
    const bits = mode === null ? {} : { mode: mode & 0o777 };
    const { made } = await client.call("POST /api/v1/files/:node?op=make", {
      params: { node },
      query: { path, transfer },
      body: bits,
    });
    return made;
  };
  const transfer = keep === undefined ? undefined : folderTransferId(from, ino, to);
  let root = to;
  if (to.path !== "") {
    const made = await retryRequest(copying, () => make(to, mode, transfer));
    if (keep !== undefined && !made) {
      root = { node: to.node, path: joinRelative(to.path, keep) };
      await retryRequest(copying, () => make(root, mode));
    }
  }
  const place = (path: string): RemotePath => ({
    node: to.node,
    path: joinRelative(root.path, path),
  });
  const copied = await copyTree(copying, {
    pages: (folder) => localPages(join(from, folder)),
    make: async (folder, mode) => void await retryRequest(copying, () => make(place(folder), mode)),
    copy: (copying, file) => uploadFile(copying, join(from, file), place(file)),
    // Any response will do, including the error for the shared folder's empty path.
    probe: () => make(root, null),
  });
  if (transfer !== undefined && root === to && copied.failed === 0 && copied.ended === undefined) {
    await retryRequest(
      copying,
      () =>
        client.call("POST /api/v1/files/:node?op=finish", {
          params: { node: to.node },
          query: { path: to.path, transfer },
        }),
    );
  }
  return copied;
}

/** Lists a local folder, in no particular order. */
export async function* localPages(dir: string): AsyncGenerator<Page> {
  let names: string[] = [];
  try {
    for await (const { name } of Deno.readDir(dir)) {
      // Skip the partial files of interrupted copies.
      if (name.toLowerCase().endsWith(partialSuffix)) continue;
      names.push(name);
      if (names.length < pageSize) continue;
      yield await pageOf(dir, names);
      names = [];
    }
    if (names.length > 0) yield await pageOf(dir, names);
  } catch (error) {
    throw new MycnetError("usage", `${dir} cannot be read: ${textOf(error)}`);
  }
}

async function pageOf(dir: string, names: readonly string[]): Promise<Page> {
  const entries: Entry[] = [];
  const unfit: string[] = [];
  const skipped = { links: 0, special: 0 };
  const infos = await Promise.all(names.map((name) => lstatIfExists(join(dir, name))));
  for (const [at, info] of infos.entries()) {
    if (info === undefined) {
      // Otherwise the entry was deleted after it was listed.
      if (names[at].includes("\ufffd")) unfit.push(names[at]);
    } else if (info.isSymlink) skipped.links++;
    else if (!info.isFile && !info.isDirectory) skipped.special++;
    else {
      const kind = info.isFile ? "file" : "folder";
      const mode = (info.mode ?? (info.isFile ? 0o644 : 0o755)) & 0o777;
      entries.push({ name: names[at], kind, size: info.size, mode });
    }
  }
  return { entries, unfit, skipped };
}

/** Returns a transfer id that is stable for the same folder and destination. */
function folderTransferId(from: string, ino: number | null, { node, path }: RemotePath): string {
  const parts = ["folder", from, ino, node, path];
  return createHash("sha256").update(JSON.stringify(parts)).digest("hex").slice(0, 32);
}
