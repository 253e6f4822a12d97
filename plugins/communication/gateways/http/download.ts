/**
 * Sends a stream of bytes as a file.
 *
 * A raw body has no place for an error. So the response waits for the first chunk, and a later
 * failure breaks the connection. Only over HTTP/1.0, and without a length, does that look like the
 * file's end.
 *
 * The handler's node selects the range that a GET asks for, so only those bytes are read and sent.
 */
import {
  type ByteRange,
  CallError,
  type FileDescription,
  MycnetError,
  onAbort,
  type RangeRequest,
  type Services,
} from "../../../../core/mod.ts";
import { brokenResponse } from "../../../shared/http/broken_response.ts";
import { rangeRequestOf, selectRange } from "../../../shared/http/byte_range.ts";
import { problemOf, problemResponse } from "../../../shared/http/problem.ts";
import type { InFlightCall } from "./in_flight.ts";
import type { StreamRequest } from "./response_stream.ts";

/** The media type by which a client asks for a file. */
export const bytesType = "application/octet-stream";

/**
 * How long a download may go unread, in ms, unless its method has a longer `timeout`. That is more
 * than an upload gets, because socket buffers hide the progress of a slow client.
 */
export const minUnreadLimitMs = 60_000;

/** The chunks of a file or of its range, which must add up to that length if it is known. */
class FileChunks {
  file: FileDescription = {};
  /** Set if the chunks are only a part of the file. */
  range: ByteRange | undefined;
  readonly #items: AsyncIterator<unknown>;
  readonly #call: InFlightCall;
  #bytes = 0;

  constructor(services: Services, request: StreamRequest, part: RangeRequest, call: InFlightCall) {
    const { service, method, input, options } = request;
    const described = (file: FileDescription): void => {
      this.file = file;
      this.range = selectRange(part, file);
    };
    const items = services.stream(service, method, input, { ...options, described, part });
    this.#items = items[Symbol.asyncIterator]();
    this.#call = call;
  }

  /** The number of bytes to send, if that is known. */
  get length(): number | undefined {
    return this.range ? this.range.end - this.range.start : this.file.length;
  }

  /** Returns the next chunk, or undefined at the end. Rejects if the stream fails. */
  async next(): Promise<Uint8Array | undefined> {
    this.#call.noteRead();
    const chunk = await this.#read();
    // A client that has all the declared bytes would not notice a failure after them.
    if (chunk !== undefined && this.#bytes === this.length) await this.#read();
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
      const length = this.length ?? this.#bytes;
      if (this.#bytes > length || (done && this.#bytes < length)) {
        const expected = this.range ? "got a range" : "described a file";
        const message = `the handler has ${expected} of ${length} bytes, but sent ${this.#bytes}`;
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
  /** True if the method answers GET, and so a request for a range. */
  readonly answersGet: boolean;
  /** Gets the error of a download that has begun. */
  failed(error: unknown): void;
}

/** Returns the response, which finishes the call. Rejects if there is no first chunk or end. */
export async function download(
  request: Request,
  stream: StreamRequest,
  { services, call, answersGet, failed }: DownloadContext,
): Promise<Response> {
  const chunks = new FileChunks(services, stream, rangeRequestOf(request), call);
  const first = await chunks.next().catch((error) => {
    chunks.close();
    throw error;
  });
  const headers = fileHeaders(chunks, answersGet);
  const withoutFile = request.method === "POST"
    ? undefined
    : answerWithoutFile(request, chunks, headers);
  if (withoutFile !== undefined) {
    chunks.close();
    return withoutFile;
  }
  if (first === undefined || request.method === "HEAD") {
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
  return new Response(body, { status: chunks.range ? 206 : 200, headers });
}

/** Returns the response for a failed precondition or range, in the order of RFC 9110, 13.2.2. */
function answerWithoutFile(
  request: Request,
  { file, length, range }: FileChunks,
  headers: Headers,
): Response | undefined {
  const etag = headers.get("etag");
  const matchesIn = (name: string, isWeak: boolean): boolean | undefined =>
    request.headers.get(name)?.split(",").map((it) => it.trim())
      .some((it) => it === "*" || (isWeak ? it.replace(/^W\//, "") : it) === etag);
  if (matchesIn("if-match", false) === false) {
    const remedy = "Download the whole file again.";
    const error = new MycnetError("conflict", "if-match: the file has changed", { remedy });
    return problemResponse({ ...problemOf(error), status: 412 });
  }
  if (matchesIn("if-none-match", true)) {
    const kept = [...headers].filter(([name]) => name === "etag" || name === "cache-control");
    return new Response(null, { status: 304, headers: kept });
  }
  if (range !== undefined && length === 0) {
    const message = `range: selects none of the file's ${file.length} bytes`;
    const error = new MycnetError("invalid_argument", message, { remedy: "Ask for a part of it." });
    const size = { "content-range": `bytes */${file.length}` };
    return problemResponse({ ...problemOf(error), status: 416 }, size);
  }
}

function fileHeaders({ file, length, range }: FileChunks, answersGet: boolean): Headers {
  const { type, name, inline, cacheControl, etag, ranges } = file;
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
  if (etag !== undefined) headers.set("etag", `"${etag}"`);
  if (ranges && answersGet) headers.set("accept-ranges", "bytes");
  if (range) headers.set("content-range", `bytes ${range.start}-${range.end - 1}/${file.length}`);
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
