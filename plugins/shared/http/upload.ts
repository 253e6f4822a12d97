/** Reads request bodies of any size. */

/**
 * With larger reads of a chunked body, Deno 2.9 takes more from the socket than it hands over. Its
 * buffer then grows with the upload, and each read moves all of it, so a gigabyte takes half an hour.
 */
const readBytes = 16 * 1024;

/** Returns a request's body, which is read from the socket only as fast as it is consumed. */
export function uploadOf({ body }: Request): ReadableStream<Uint8Array> {
  if (body === null) return new Blob().stream();
  let reader: ReadableStreamBYOBReader;
  try {
    reader = body.getReader({ mode: "byob" });
  } catch {
    return body; // It is no byte stream, so it does not come from a socket directly.
  }
  return new ReadableStream({
    async pull(controller) {
      const { done, value } = await reader.read(new Uint8Array(readBytes));
      if (done) controller.close();
      else controller.enqueue(value);
    },
    cancel: (reason) => reader.cancel(reason),
  }, { highWaterMark: 0 });
}
