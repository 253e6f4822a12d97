/** Selects the part of a file that a download asks for (RFC 9110, section 14). */
import type { ByteRange, FileDescription, RangeRequest } from "../../../core/mod.ts";

/** The longest `Range` or `If-Range` that can select a part. Both travel in a call's metadata. */
const maxHeaderLength = 300;

/** Returns what a request asks for. Only a GET can ask for a part. */
export function rangeRequestOf({ method, headers }: Request): RangeRequest {
  const range = headers.get("range");
  const ifRange = headers.get("if-range") ?? undefined;
  if (method !== "GET" || range === null) return {};
  const isTooLong = Math.max(range.length, ifRange?.length ?? 0) > maxHeaderLength;
  return isTooLong ? {} : { range, ifRange };
}

/**
 * Returns the part to send, which is empty if the range is not satisfiable, or undefined for the
 * whole file. The handler's node and the gateway both call it, and must agree.
 */
export function selectRange(
  { range = "", ifRange }: RangeRequest,
  { ranges, length, etag }: FileDescription,
): ByteRange | undefined {
  if (!ranges || !length) return undefined;
  if (ifRange !== undefined && ifRange !== `"${etag}"`) return undefined;
  // A server may ignore the header, as this one does if it is invalid or has several ranges.
  const [, first, last] = /^bytes=(\d*)-(\d*)$/i.exec(range) ?? [];
  if (!first && !last) return undefined;
  if (!first) return { start: Math.max(0, length - Number(last)), end: length };
  const end = last ? Number(last) + 1 : Infinity;
  if (last && Number(last) < Number(first)) return undefined;
  return { start: Math.min(Number(first), length), end: Math.min(end, length) };
}
