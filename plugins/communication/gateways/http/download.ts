/**
 * Sends a stream of bytes as a file.
 *
 * A raw body has no place for an error. So the response waits for the first chunk, and a later
 * failure breaks the connection. Only over HTTP/1.0, and without a length, does that look like the
 * file's end.
 */
import { CallError, type FileDescription, onAbort, type Services } from "../../../../core/mod.ts";
import { brokenResponse } from "../../../shared/http/broken_response.ts";
import type { InFlightCall } from "./in_flight.ts";
import type { StreamRequest } from "./response_stream.ts";

/** The media type by which a client asks for a file. */
export const bytesType = "application/octet-stream";

/**
 * How long a download may go unread, in ms, unless its method has a longer `timeout`. That is more
 * than an upload gets, because socket buffers hide the progress of a slow client.
 */
export const minUnreadLimitMs = 60_000;

/** The chunks of a file, which must add up to its length if that is known. */
class FileChunks {
  file: FileDescription = {};
  readonly #items: AsyncIterator<unknown>;
  readonly #call: InFlightCall;
  #bytes = 0;

  constructor(services: Services, request: StreamRequest, call: InFlightCall) {
    const { service, method, input, options } = request;
    const described = (file: FileDescription): void => void (this.file = file);
    const items = services.stream(service, method, input, { ...options, described });
    this.#items = items[Symbol.asyncIterator]();
    this.#call = call;
  }

  /** Returns the next chunk, or undefined at the end. Rejects if the stream fails. */
  async next(): Promise<Uint8Array | undefined> {
    this.#call.noteRead();
    const chunk = await this.#read();
    // A client that has all the declared bytes would not notice a failure after them.
    if (chunk !== undefined && this.#bytes === this.file.length) await this.#read();
    const paused = this.#call.recheck?.paused;
    if (paused !== undefined) await paused;
    this.#call.signal.throwIfAborted();
    this.#call.awaitRead();
    return chunk;
  }

  close(): void {
    this.#call.finish();
    this.#items.return?.().catch(() => {});
  }

  async #read(): Promise<Uint8Array | undefined> {
    while (true) {
      const { done, value } = await this.#items.next();
      const chunk = done ? undefined : value as Uint8Array;
      this.#bytes += chunk?.length ?? 0;
      const { length = this.#bytes } = this.file;
      if (this.#bytes > length || (done && this.#bytes < length)) {
        const message =
          `the handler has described a file of ${length} bytes, but sent ${this.#bytes}`;
        throw new CallError("internal", message, { mayHaveRun: true });
      }
      if (chunk?.length !== 0) return chunk;
    }
  }
}

/** What a download needs of its gateway. */
export interface DownloadContext {
  readonly services: Services;
  readonly call: InFlightCall;
  /** True for a HEAD request. */
  readonly omitsBody: boolean;
  /** Gets the error of a download that has begun. */
  failed(error: unknown): void;
}

/** Returns the response, which finishes the call. Rejects if there is no first chunk or end. */
export async function download(
  request: StreamRequest,
  { services, call, omitsBody, failed }: DownloadContext,
): Promise<Response> {
  const chunks = new FileChunks(services, request, call);
  const first = await chunks.next().catch((error) => {
    chunks.close();
    throw error;
  });
  const headers = fileHeaders(chunks.file);
  if (first === undefined || omitsBody) {
    chunks.close();
    // For a body that is no stream, Deno would declare a length of 0.
    const body = first === undefined ? new Uint8Array() : ReadableStream.from([]);
    return new Response(body, { headers });
  }
  let aborts: Disposable | undefined;
  let isOver = false;
  const finish = (): void => {
    isOver = true;
    aborts?.[Symbol.dispose]();
    chunks.close();
  };
  const fail = (controller: ReadableStreamDefaultController, error: unknown): void => {
    if (isOver) return;
    failed(error);
    controller.error(brokenResponse(error));
    finish();
  };
  const body = new ReadableStream<Uint8Array>({
    start(controller) {
      controller.enqueue(first);
      // The client may not be reading when it loses access, or when the gateway stops.
      aborts = onAbort(call.signal, () => fail(controller, call.signal.reason));
    },
    async pull(controller) {
      const chunk = await chunks.next().catch((error) => fail(controller, error));
      if (isOver) return;
      if (chunk) return controller.enqueue(chunk);
      finish();
      controller.close();
    },
    cancel: finish,
  });
  return new Response(body, { headers });
}

function fileHeaders({ type, length, name, inline, cacheControl }: FileDescription): Headers {
  const disposition = inline ? "inline" : "attachment";
  const headers = new Headers({
    "content-type": type || bytesType,
    "content-disposition": name ? `${disposition}; ${filenameOf(name)}` : disposition,
    // Deno would compress some types, and drop their length.
    "cache-control": `${cacheControl || "private, no-store"}, no-transform`,
    "x-content-type-options": "nosniff",
    "x-accel-buffering": "no",
  });
  if (length !== undefined) headers.set("content-length", `${length}`);
  // A user's HTML or SVG must run no script at this origin. Browsers show no PDF in a sandbox.
  if (type !== "application/pdf") headers.set("content-security-policy", "sandbox");
  return headers;
}

/** Returns the parameters of RFC 6266: the name in ASCII, and in UTF-8. */
function filenameOf(name: string): string {
  const ascii = name.replace(/[^ -~]|["\\%]/g, "_");
  const escaped = encodeURIComponent(name.toWellFormed())
    .replace(/['()*]/g, (it) => `%${it.charCodeAt(0).toString(16).toUpperCase()}`);
  return `filename="${ascii}"; filename*=UTF-8''${escaped}`;
}
