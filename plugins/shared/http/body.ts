/**
 * Reads request bodies, with size limits and validation.
 *
 * A Content-Length is checked before any byte is read, and the HTTP server enforces it. A chunked
 * body is counted as it arrives.
 */
import type { z } from "zod";
import { Buffer } from "node:buffer";
import {
  codeOf,
  type DecodeOptions,
  decodeText,
  errorCodes,
  MycnetError,
  parseJsonInput,
  parseValue,
  problemsOf,
  type SchemaResult,
  textOf,
} from "../../../core/mod.ts";
import { type FieldIssue, isInternal } from "./problem.ts";

/** The maximum size of a request body, in bytes. */
export const maxBodyBytes: number = 1024 * 1024;

const asArgument: DecodeOptions = { code: "invalid_argument" };

function tooLarge(limit: number): MycnetError {
  return new MycnetError("too_large", `body: exceeds the limit of ${limit} bytes`);
}

/**
 * Returns the request with a size limit on its body.
 * @throws `too_large` immediately if the declared length exceeds the limit. Otherwise reading the
 * body rejects with that code.
 */
export function limitBody(request: Request, limit: number = maxBodyBytes): Request {
  if (request.body === null) return request;
  const declared = request.headers.get("content-length");
  if (declared !== null && Number(declared) > limit) throw tooLarge(limit);
  if (declared !== null && !request.headers.has("transfer-encoding")) return request;
  let seen = 0;
  const counted = request.body.pipeThrough(
    new TransformStream<Uint8Array<ArrayBuffer>, Uint8Array<ArrayBuffer>>({
      transform(chunk, controller) {
        seen += chunk.length;
        if (seen > limit) controller.error(tooLarge(limit));
        else controller.enqueue(chunk);
      },
    }),
  );
  return new Request(request, { body: counted });
}

/** The media type without its parameters, in lower case; empty if there is none. */
export function mediaType(request: Request): string {
  const header = request.headers.get("content-type") ?? "";
  return header === "application/json" ? header : header.split(";", 1)[0].trim().toLowerCase();
}

/** An `invalid_argument` error that names fields. */
export function invalidFields(issues: readonly FieldIssue[]): MycnetError {
  const detail = issues.map(({ field, message }) => field === "" ? message : `${field}: ${message}`)
    .join("; ");
  return Object.assign(new MycnetError("invalid_argument", detail), { issues });
}

/** For `catch`: a body that breaks off or is framed wrongly is the client's fault, not the node's. */
export function unreadable(error: unknown): never {
  if (Object.hasOwn(errorCodes, codeOf(error) ?? "")) throw error;
  throw invalidFields([{ field: "body", message: `cannot be read: ${textOf(error)}` }]);
}

/**
 * The error to report for a failed request. Deno passes on a request whose target or Host header
 * does not form a URL, so any code that parses the URL fails; that is the client's fault.
 */
export function requestError(error: unknown, request: Request): unknown {
  if (!isInternal(error) || URL.canParse(request.url)) return error;
  return new MycnetError(
    "invalid_argument",
    "the Host header and the path do not form a valid URL",
  );
}

/** Decodes part of a URL's path. @throws `invalid_argument`. */
export function decodePath(text: string): string {
  try {
    return decodeURIComponent(text);
  } catch {
    throw new MycnetError("invalid_argument", "path: must be percent-encoded UTF-8");
  }
}

/**
 * Yields a body of any length as it arrives. A client can be arbitrarily slow, so the signal ends
 * the wait, and reading then fails with the signal's reason.
 */
export async function* chunksOf(
  body: ReadableStream<Uint8Array>,
  signal: AbortSignal,
): AsyncGenerator<Uint8Array> {
  signal.throwIfAborted();
  yield* readUntilAborted(body.getReader(), signal);
}

/** Like {@linkcode chunksOf}, but returns the whole of a body whose size is limited. */
export async function bytesOf(
  body: ReadableStream<Uint8Array>,
  signal: AbortSignal,
): Promise<Uint8Array<ArrayBuffer>> {
  return Buffer.concat(await Array.fromAsync(chunksOf(body, signal)));
}

async function* readUntilAborted(
  reader: ReadableStreamDefaultReader<Uint8Array>,
  signal: AbortSignal,
): AsyncGenerator<Uint8Array> {
  // Cancels a pending read, which `return` would wait for.
  const stop = () => void reader.cancel(signal.reason).catch(() => {});
  signal.addEventListener("abort", stop, { once: true });
  try {
    while (true) {
      const { done, value } = await reader.read().catch(unreadable);
      signal.throwIfAborted();
      if (done) return;
      yield value;
    }
  } finally {
    signal.removeEventListener("abort", stop);
    stop();
  }
}

/** Reads a body as text. @throws `too_large` or `invalid_argument`. */
export async function readBodyText(request: Request): Promise<string> {
  return decodeText(await request.bytes().catch(unreadable), "body", asArgument);
}

/**
 * Reads a JSON value. An empty body is `undefined`.
 * @param signal ends the wait for a slow client; see {@linkcode chunksOf}.
 * @param parse reads the text; default {@linkcode parseJsonInput}.
 * @throws `unsupported_media_type`, `too_large`, or `invalid_argument` naming the place.
 */
export async function readJson(
  request: Request,
  signal?: AbortSignal,
  parse: (text: string) => unknown = parseJsonInput,
): Promise<unknown> {
  const bytes = signal === undefined || request.body === null
    ? await request.bytes().catch(unreadable)
    : await bytesOf(request.body, signal);
  return parseBody(bytes, request, parse);
}

/** The part of {@linkcode readJson} after the body has been read. */
export function parseBody(
  bytes: Uint8Array,
  request: Request,
  parse: (text: string) => unknown,
): unknown {
  if (bytes.length === 0) return undefined;
  const type = mediaType(request);
  if (type !== "application/json" && !type.endsWith("+json")) {
    throw new MycnetError(
      "unsupported_media_type",
      `content-type: ${type === "" ? "missing" : `${type} is not supported`}; send ` +
        "application/json",
    );
  }
  const text = decodeText(bytes, "body", asArgument);
  if (text === "") return undefined;
  try {
    return parse(text);
  } catch (error) {
    throw invalidFields([{ field: "body", message: `is not valid JSON: ${textOf(error)}` }]);
  }
}

/** Reads a JSON value and checks it. An empty body counts as `{}`. */
export async function readChecked<T>(request: Request, schema: z.ZodType<T>): Promise<T> {
  const value = await readJson(request);
  return checked(value === undefined ? {} : value, schema);
}

/** Checks a body or a query. @throws `invalid_argument`, naming the fields. */
export function checked<T>(value: unknown, schema: z.ZodType<T>): T {
  const parsed = parseValue(schema, value) as SchemaResult<T>;
  if (parsed.issues === undefined) return parsed.value;
  throw invalidFields(
    problemsOf(parsed.issues).map(({ path, message }) => ({ field: path, message })),
  );
}
