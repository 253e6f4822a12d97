/**
 * Refuses an upload whose headers say that its body is not simply the whole file.
 *
 * A handler sees only the body, and would store a part of the file, or its compressed form, as the
 * file. Nor can it obey a precondition, such as one against overwriting. The section numbers are
 * those of RFC 9110.
 */
import { MycnetError } from "../../../../core/mod.ts";
import { mediaType } from "../../../shared/http/body.ts";
import { problemOf, problemResponse } from "../../../shared/http/problem.ts";

/** Section 13.1. The other two apply only to GET and HEAD. */
const preconditions = ["if-match", "if-none-match", "if-unmodified-since"];
/** The types whose boundaries and headers are no part of the file. */
const envelopes = ["multipart/form-data", "multipart/byteranges"];

/** Returns the response that refuses an upload, or undefined if its handler may have it. */
export function uploadRefusal(request: Request): Response | undefined {
  const { headers } = request;
  // Section 14.5.
  if (headers.has("content-range")) {
    const message = "content-range: an upload cannot be resumed or sent in parts";
    return refusal("invalid_argument", message, "Send the whole file.");
  }
  // Sections 8.4 and 15.5.16.
  if (!isAbsentOr(headers.get("content-encoding"), "identity")) {
    const message = "content-encoding: an encoded upload is not supported";
    const remedy = "Send the file as it is to be stored, without this header.";
    return refusal("unsupported_media_type", message, remedy, { "accept-encoding": "identity" });
  }
  // The HTTP server undoes `chunked`, and passes any other coding on.
  if (!isAbsentOr(headers.get("transfer-encoding"), "chunked")) {
    const message = "transfer-encoding: only chunked is supported";
    return refusal("invalid_argument", message, "Send the file as it is to be stored.");
  }
  const type = mediaType(request);
  if (envelopes.includes(type)) {
    const remedy = "Send the file itself as the body, and the input in the query.";
    return refusal("unsupported_media_type", `content-type: ${type} is not supported`, remedy);
  }
  const precondition = preconditions.find((it) => headers.has(it));
  if (precondition !== undefined) {
    const message = `${precondition}: an upload cannot have a precondition`;
    const remedy = "Put the condition into the method's input, and check it in the handler.";
    return refusal("invalid_argument", message, remedy);
  }
}

function isAbsentOr(header: string | null, coding: string): boolean {
  return !header || header.toLowerCase() === coding;
}

function refusal(
  code: "invalid_argument" | "unsupported_media_type",
  message: string,
  remedy: string,
  headers?: HeadersInit,
): Response {
  const problem = problemOf(new MycnetError(code, message, { remedy }));
  return problemResponse({ ...problem, mayHaveRun: false }, headers);
}
