/**
 * Request bodies that are streamed with a `Content-Length`. That passes any proxy, and spares the
 * node a chunked body, which Deno 2.9 buffers.
 */

/** `fetch` ignores a `Content-Length` header, but sends the `size` of a blob and reads its `stream`. */
class SizedBody extends Blob {
  readonly #chunks: ReadableStream<Uint8Array>;
  readonly #bytes: number;

  constructor(chunks: ReadableStream<Uint8Array>, bytes: number) {
    super();
    this.#chunks = chunks;
    this.#bytes = bytes;
  }

  override get size(): number {
    return this.#bytes;
  }

  override stream(): ReadableStream<Uint8Array<ArrayBuffer>> {
    return this.#chunks as ReadableStream<Uint8Array<ArrayBuffer>>;
  }
}

/** Returns a request body of these chunks. @param bytes their total length, if it is known. */
export function bodyOf(chunks: ReadableStream<Uint8Array>, bytes: number | undefined): BodyInit {
  return bytes === undefined ? chunks : new SizedBody(chunks, bytes);
}

/** Returns the size of a file. Undefined for a pipe, and if there is nothing to read. */
export async function sizeOfFile(path: string): Promise<number | undefined> {
  const info = await Deno.stat(path).catch(() => undefined);
  return info?.isFile && info.size > 0 ? info.size : undefined;
}
