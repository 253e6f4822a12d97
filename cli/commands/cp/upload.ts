/**
 * Uploads files to a node.
 *
 * A file is sent in chunks, one request each, and the response acknowledges the chunk. A single
 * streamed body would not do: Deno's HTTP client reads it faster than the server does, and slows
 * down as the backlog grows. After an interruption the receiver is asked for its offset. The final
 * commit moves the file to its destination if the SHA-256 matches.
 *
 * The transfer id is derived from the file (path, size, times) and the destination, so
 * a killed command resumes when it is run again. Standard input can be read only once: it resumes
 * after an interruption, but not after the command has exited.
 */
import { codeOf, hasTrait } from "../../../core/mod.ts";
import { type CopyContext, type CopyResult, idOf, retrying } from "./copying.ts";
import { openLocal } from "./local_files.ts";
import type { RemotePath } from "./paths.ts";
import {
  type Attributes,
  type Chunk,
  fileSource,
  type Source,
  StreamSource,
  versionOf,
} from "./upload_sources.ts";

/** The timeout for the receiver to verify and sync a whole file, in ms. */
export const wholeFileTimeoutMs: number = 10 * 60_000;
/** The timeout for one chunk, in ms. The nodes detect a stalled transfer themselves. */
const chunkTimeoutMs = 10 * 60_000;
/** How long a failed upload waits for the removal of its partial file, in ms. */
const discardTimeoutMs = 5000;

/** Returns the id that every upload of this version of a file to one place has. */
export function transferIdOf(from: string, info: Deno.FileInfo, to: RemotePath): string {
  return idOf(from, versionOf(info), to.node, to.path);
}

/** Copies a file. */
export async function uploadFile(
  copying: CopyContext,
  from: string,
  to: RemotePath,
): Promise<CopyResult> {
  using file = await openLocal(from);
  const info = await file.stat();
  copying.progress.total = info.size;
  const transfer = transferIdOf(from, info, to);
  const upload = new Upload(copying, fileSource(from, file, info), transfer, to);
  try {
    return await upload.run();
  } catch (error) {
    // No later run can resume this transfer: a file that has changed gets another id.
    if (codeOf(error) === "corrupted") await upload.discard();
    throw error;
  }
}

/** Copies a stream that can be read once. */
export async function uploadStream(
  copying: CopyContext,
  from: ReadableStream<Uint8Array>,
  to: RemotePath,
): Promise<CopyResult> {
  const reader = from.getReader();
  const upload = new Upload(copying, new StreamSource(reader), copying.host.id(), to);
  try {
    return await upload.run();
  } catch (error) {
    await upload.discard();
    throw error;
  } finally {
    await reader.cancel().catch(() => {});
  }
}

/** The requests of one transfer. */
class Upload {
  readonly #copying: CopyContext;
  readonly #source: Source;
  readonly #params: { readonly node: string };
  readonly #query: { readonly path: string; readonly transfer: string };
  /** The bytes that the receiver had at the first attempt. */
  #resumedAt: number | undefined;
  #hasSent = false;

  constructor(copying: CopyContext, source: Source, transfer: string, { node, path }: RemotePath) {
    this.#copying = copying;
    this.#source = source;
    this.#params = { node };
    this.#query = { path, transfer };
  }

  /** Sends the missing bytes, with retries, and commits the file. */
  async run(): Promise<CopyResult> {
    const { value, attempts } = await retrying(this.#copying, () => this.#attempt());
    const sha256 = this.#source.hash.digest();
    return { ...value, sha256, resumedAt: this.#resumedAt ?? 0, attempts };
  }

  /** Has the receiver remove what was sent. If that fails, it does so after its `partTtl`. */
  async discard(): Promise<void> {
    const mayHavePartialFile = this.#hasSent || (this.#resumedAt ?? 0) > 0;
    if (!mayHavePartialFile) return;
    await this.#copying.client.call("POST /api/v1/files/:node?op=discard", {
      params: this.#params,
      query: this.#query,
      limitMs: discardTimeoutMs,
    }).catch(() => {});
  }

  async #attempt(): Promise<Pick<CopyResult, "bytes" | "isUnchanged">> {
    const { client, skipEqual } = this.#copying;
    const { total } = this.#source;
    const { bytes: offset, inPlace: existingSize } = await client.call(
      "GET /api/v1/files/:node?op=have",
      {
        params: this.#params,
        query: { ...this.#query, total },
        limitMs: wholeFileTimeoutMs,
      },
    );
    this.#resumedAt ??= offset;
    const mayBeEqual = skipEqual && offset === 0 && total !== undefined && existingSize === total;
    if (mayBeEqual && await this.#matchesDestination()) {
      // If an earlier attempt sent bytes, it wrote the file and only the response was lost.
      return this.#hasSent ? { bytes: total } : { bytes: total, isUnchanged: true };
    }
    const bytes = await this.#sendFrom(offset);
    await this.#commit(bytes, await this.#source.finish());
    return { bytes };
  }

  /** With no bytes sent, a commit succeeds only if the destination is identical. */
  async #matchesDestination(): Promise<boolean> {
    await this.#source.readAll?.();
    // Outside the `try`: a source that has changed throws `corrupted` too, and must not be sent.
    const attributes = await this.#source.finish();
    try {
      await this.#commit(this.#source.hash.bytes, attributes);
      return true;
    } catch (error) {
      if (hasTrait(error, "not_found", "corrupted")) return false;
      throw error;
    }
  }

  /** Sends the chunks from an offset to the end. Returns the size of the whole source. */
  async #sendFrom(start: number): Promise<number> {
    const { progress, signal } = this.#copying;
    for (let offset = start;;) {
      progress.bytes = offset;
      signal.throwIfAborted();
      const chunk = await this.#source.piece(offset);
      // An empty file is sent as one empty chunk.
      if (chunk.length > 0 || offset === 0) await this.#put(offset, chunk);
      if (chunk.length === 0) return offset;
      offset += chunk.length;
    }
  }

  async #put(offset: number, chunk: Chunk): Promise<void> {
    this.#hasSent = true;
    await this.#copying.client.call("PUT /api/v1/files/:node", {
      params: this.#params,
      query: { ...this.#query, offset, end: offset + chunk.length },
      rawBody: chunk,
      headers: { "content-type": "application/octet-stream" },
      limitMs: chunkTimeoutMs,
    });
  }

  async #commit(bytes: number, attributes: Attributes): Promise<void> {
    const { client, preserve } = this.#copying;
    const { mode, newMode } = attributes;
    const modifiedAt = preserve ? attributes.modifiedAt : undefined;
    await client.call("POST /api/v1/files/:node", {
      params: this.#params,
      query: { ...this.#query, newMode, modifiedAt },
      body: { bytes, sha256: this.#source.hash.digest(), mode },
      limitMs: wholeFileTimeoutMs,
    });
  }
}
