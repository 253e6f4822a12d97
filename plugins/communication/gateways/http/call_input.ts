/** Reads a call's input and upload from its request. */
import {
  hasByteItems,
  type Host,
  type MethodDescription,
  MycnetError,
} from "../../../../core/mod.ts";
import {
  chunksOf,
  limitBody,
  mediaType,
  parseBody,
  readJson,
  unreadable,
} from "../../../shared/http/body.ts";
import { uploadOf } from "../../../shared/http/upload.ts";
import {
  fromJsonValue,
  ndjsonType,
  parseJson,
  readNdjson,
} from "../../../shared/http/json_values.ts";
import type { CallHeaders } from "./call_options.ts";
import { queryInput } from "./query.ts";

/**
 * Bodies with a declared length up to this are read in one piece, at a third of a stream's cost.
 */
export const shortBytes = 16 * 1024;
/** The largest item that a raw body becomes, in bytes. Several fit a link's window. */
const maxChunkBytes = 64 * 1024;

/** The input of a call, and the items that go with it. */
export interface CallInput {
  readonly input: unknown;
  readonly upload?: AsyncIterable<unknown>;
}

/** What a request is read for. */
export interface InputTarget {
  readonly method: MethodDescription;
  readonly isSession: boolean;
  readonly maxBytes: number;
  /** Ends the reading. */
  readonly signal: AbortSignal;
}

/** True for a request whose body would be a file, if its method takes one. */
export function hasRawBody(request: Request): boolean {
  if (request.method !== "POST") return request.method === "PUT";
  return !["application/json", ndjsonType].includes(mediaType(request));
}

/** Reads the request in the form that the method's kind requires. */
export async function readInput(
  request: Request,
  headers: CallHeaders,
  { method, isSession, maxBytes, signal }: InputTarget,
  host: Host,
): Promise<CallInput> {
  const { encoding } = headers;
  if (request.method === "GET" || request.method === "HEAD") {
    return { input: isSession ? undefined : queryInput(request.url, method, encoding) };
  }
  if (method.kind === "unary" || method.kind === "stream") {
    const value = headers.isBodyWithin(Math.min(shortBytes, maxBytes))
      ? parseBody(await request.bytes().catch(unreadable), request, parseJson)
      : await readJson(limitBody(request, maxBytes), signal, parseJson);
    return { input: fromJsonValue(value, "body", encoding) };
  }
  const takesFile = hasByteItems(method, "uploadItem");
  if (takesFile && hasRawBody(request)) {
    return {
      input: queryInput(request.url, method, encoding),
      upload: fileChunks(uploadOf(request, host), signal),
    };
  }
  if (mediaType(request) !== ndjsonType || request.body === null) {
    throw new MycnetError(
      "unsupported_media_type",
      `${method.name} takes a stream; send ${ndjsonType} with the input on the first line (null ` +
        `for no input)${takesFile ? ", or a file with PUT" : ""}`,
    );
  }
  const upload = readNdjson(chunksOf(uploadOf(request, host), signal), maxBytes, encoding);
  const { value } = await upload.next();
  const isNull = value === null && request.headers.get("mycnet-input") === "null";
  return { input: isNull ? null : value ?? undefined, upload };
}

async function* fileChunks(
  body: ReadableStream<Uint8Array>,
  signal: AbortSignal,
): AsyncGenerator<Uint8Array> {
  for await (const chunk of chunksOf(body, signal)) {
    for (let at = 0; at < chunk.length; at += maxChunkBytes) {
      yield chunk.subarray(at, at + maxChunkBytes);
    }
  }
}
