/** Reads a request's body of any length with backpressure. */
import type { Host } from "../../../core/mod.ts";

/**
 * For each chunk of an HTTP/1.1 body, Deno 2.9 takes as much from the socket as the largest read
 * so far asked for, and at least this. With smaller chunks than that, its buffer grows with the
 * upload, and each read moves all of it.
 */
const readBytes = 1024;
/** So many reads are joined, since each piece of an upload may become a message. */
const readsPerPiece = 64;

/** Returns a body of any length. Only a chunked one needs small reads, which are slower. */
export function uploadOf(
  { body, headers }: Pick<Request, "body" | "headers">,
  host: Pick<Host, "barrier">,
): ReadableStream<Uint8Array> {
  if (body === null) return new Blob().stream();
  if (!headers.has("transfer-encoding")) return body;
  let reader: ReadableStreamBYOBReader;
  try {
    reader = body.getReader({ mode: "byob" });
  } catch {
    return body; // It is no byte stream, so it does not come from a socket directly.
  }
  return joinedReads(reader, host);
}

/** Joins the reads of one turn of the event loop, so a slow upload waits for no full piece. */
function joinedReads(
  reader: ReadableStreamBYOBReader,
  host: Pick<Host, "barrier">,
): ReadableStream<Uint8Array> {
  const piece = new Uint8Array(readsPerPiece * readBytes);
  let length = 0;
  let readBuffer = new ArrayBuffer(readBytes);
  let isCancelled = false;
  const passOn = (controller: ReadableStreamDefaultController<Uint8Array>): void => {
    if (length > 0 && !isCancelled) controller.enqueue(piece.slice(0, length));
    length = 0;
  };
  return new ReadableStream({
    async pull(controller) {
      try {
        for (let reads = 0; reads < readsPerPiece; reads++) {
          const { done, value } = await reader.read(new Uint8Array(readBuffer));
          if (done) {
            passOn(controller);
            return controller.close();
          }
          if (length === 0) void host.barrier().then(() => passOn(controller));
          piece.set(value, length);
          length += value.length;
          readBuffer = value.buffer;
        }
      } finally {
        passOn(controller);
      }
    },
    cancel(reason) {
      isCancelled = true;
      return reader.cancel(reason);
    },
  }, { highWaterMark: 0 });
}
