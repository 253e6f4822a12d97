/** What an upload reads: a file, which can be read again from any offset, or a stream. */
import { MycnetError } from "../../../core/mod.ts";
import { RunningHash } from "./copying.ts";

/** Bytes in one request. */
const chunkBytes = 4 * 1024 * 1024;

/** A chunk that can be a request body. */
export type Chunk = Uint8Array<ArrayBuffer>;

/** What the destination gets besides its content. See the question `commit` of the files plugin. */
export interface Attributes {
  readonly mode?: number;
  readonly newMode?: number;
  readonly modifiedAt?: number | undefined;
}

/** The data to upload, read chunk by chunk. */
export interface Source {
  /** The size in bytes, if known. */
  readonly total: number | undefined;
  /** The hash of the bytes read so far. */
  readonly hash: RunningHash;
  /** Returns the chunk at `offset`, which is valid until the next call and empty at the end. */
  piece(offset: number): Promise<Chunk>;
  /** Hashes the whole source. Present only if it can be read more than once. */
  readAll?(): Promise<void>;
  /** Call it when all is read. @throws `corrupted` if the source has changed meanwhile. */
  finish(): Promise<Attributes>;
}

/** Returns what changes whenever a file does. A program cannot set its change time back. */
export function versionOf({ size, mtime, ctime, ino }: Deno.FileInfo): string {
  return [size, mtime?.getTime(), ctime?.getTime(), ino].join();
}

/** Returns what the copy of a file keeps. */
export function attributesOf({ mode, mtime }: Deno.FileInfo): { mode: number; modifiedAt: number } {
  return { mode: (mode ?? 0o644) & 0o777, modifiedAt: Math.max(0, mtime?.getTime() ?? 0) };
}

/** @param before the file's metadata when it was opened. */
export function fileSource(path: string, file: Deno.FsFile, before: Deno.FileInfo): Source {
  const hash = new RunningHash();
  const buffer = new Uint8Array(Math.min(chunkBytes, Math.max(1, before.size)));
  return {
    total: before.size,
    hash,
    readAll: () => hash.catchUp(file, before.size),
    async piece(offset) {
      await hash.catchUp(file, offset);
      const piece = await fill(buffer, (rest) => file.read(rest));
      hash.update(offset, piece);
      return piece;
    },
    async finish() {
      if (versionOf(await file.stat()) !== versionOf(before)) {
        throw new MycnetError("corrupted", `${path} changed while it was being copied`, {
          remedy: "Copy it again when it is no longer being written.",
        });
      }
      return attributesOf(before);
    },
  };
}

/** Reads a stream once. It keeps the last chunk, which the receiver may lack after an interruption. */
export class StreamSource implements Source {
  readonly total = undefined;
  readonly hash: RunningHash = new RunningHash();
  readonly #reader: ReadableStreamDefaultReader<Uint8Array>;
  readonly #buffer = new Uint8Array(chunkBytes);
  /** What has been taken from the stream, and is in no chunk yet. */
  #unused: Uint8Array = new Uint8Array();
  #chunk: Chunk = new Uint8Array();
  #chunkOffset = 0;

  constructor(reader: ReadableStreamDefaultReader<Uint8Array>) {
    this.#reader = reader;
  }

  async piece(offset: number): Promise<Chunk> {
    const chunkEnd = this.#chunkOffset + this.#chunk.length;
    if (offset >= this.#chunkOffset && offset < chunkEnd) {
      return this.#chunk.subarray(offset - this.#chunkOffset);
    }
    if (offset !== chunkEnd) {
      throw new MycnetError(
        "corrupted",
        `the receiver wants to resume at byte ${offset}, which is no longer available`,
      );
    }
    this.#chunkOffset = offset;
    this.#chunk = await fill(this.#buffer, (rest) => this.#read(rest));
    this.hash.update(offset, this.#chunk);
    return this.#chunk;
  }

  /** As with a shell's `>`, a replaced file keeps its mode, and a new one obeys the umask. */
  finish(): Promise<Attributes> {
    return Promise.resolve({ newMode: 0o666 & ~umask() });
  }

  async #read(into: Uint8Array): Promise<number | null> {
    while (this.#unused.length === 0) {
      const { done, value } = await this.#reader.read();
      if (done) return null;
      this.#unused = value;
    }
    const part = this.#unused.subarray(0, into.length);
    into.set(part);
    this.#unused = this.#unused.subarray(part.length);
    return part.length;
  }
}

/** If it may not be read, it counts as the strictest. */
function umask(): number {
  if (Deno.build.os === "windows") return 0o022;
  const isGranted = Deno.permissions.querySync({ name: "sys", kind: "umask" }).state === "granted";
  return isGranted ? Deno.umask() : 0o077;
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
