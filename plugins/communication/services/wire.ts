/**
 * The wire format of service calls.
 *
 * A call is an exchange of type `service.call`. Its route is `service/method`, and its body is the
 * input in MessagePack, or empty for undefined, which MessagePack cannot represent. Items and
 * responses are encoded alike. Failures are defined in core/kit/failure.ts.
 *
 * Metadata is a map of strings in the frame's metadata field. The reserved key `:depth` holds the
 * call's nesting depth, which ends call cycles. Received metadata is untrusted: decoding validates
 * every part, and returns undefined instead of throwing.
 */
import { decode, encodeShared } from "@mycnet/protocols/codec";
import {
  CallError,
  type CallFailure,
  copyOf,
  encodingErrorCode,
  type ErrorCode,
  errorCodes,
  type Failure,
  type GatewayTerms,
  maxBodyBytes,
  partsOf,
  textOf,
} from "../../../core/mod.ts";
import { recheckLimits } from "../../shared/calls/recheck.ts";
import { longAffinityKey } from "../../shared/calls/relation.ts";

/** The maximum number of metadata keys per call. */
export const maxMetadataKeys = 64;
/** The maximum encoded size of a call's metadata. */
export const maxMetadataBytes = 8192;

const nothing = new Uint8Array(0);
const depthKey = ":depth";
/**
 * The key of the session chain. It has no colon, because older nodes pass unknown keys on to their
 * nested calls, and refuse to send keys with a colon.
 */
const sessionsKey = "mycnet.sessions";
/** The key of a gateway's terms, likewise without a colon. */
const termsKey = "mycnet.authorize";

/**
 * Encodes a value as a body.
 * @param name The value's name in error messages.
 * @throws The codec's error for a value that cannot be sent, or {@linkcode CallError} `too_large`.
 */
export function encodeBody(value: unknown, name?: string): Uint8Array {
  return copyOf(encodeBodyShared(value, name));
}

/** Like `encodeBody`, without a copy. The result is valid until the next value is encoded. */
export function encodeBodyShared(value: unknown, name?: string): Uint8Array {
  if (value === undefined) return nothing;
  const body = encodeShared(value, name);
  if (body.length <= maxBodyBytes) return body;
  throw new CallError(
    "too_large",
    `the ${name ?? "value"} has ${body.length} bytes; the limit is ${maxBodyBytes}`,
  );
}

/** Decodes a body. Throws if it is not valid MessagePack. */
export function decodeBody(body: Uint8Array): unknown {
  return body.length === 0 ? undefined : decode(body);
}

/**
 * Metadata as the frame carries it; undefined when there is none.
 * @throws {CallError} `invalid_argument` or `too_large`, naming the key.
 */
export function encodeMetadata(
  metadata: Readonly<Record<string, string>> | undefined,
  depth: number,
  sessions?: readonly string[],
  terms?: GatewayTerms,
): Uint8Array | undefined {
  if (terms !== undefined) metadata = { ...metadata, [termsKey]: JSON.stringify(terms) };
  let keys = 0;
  for (const key in metadata) {
    const value = metadata[key];
    if (key === "" || key === "__proto__" || key.startsWith(":")) {
      throw invalid(`the metadata key ${JSON.stringify(key)} is reserved; choose another`);
    }
    if (typeof value !== "string") {
      throw invalid(`metadata.${key} is ${typeof value}; values must be strings`);
    }
    keys++;
  }
  if (keys === 0 && depth === 0) return undefined;
  if (keys > maxMetadataKeys) {
    throw new CallError(
      "too_large",
      `the metadata has ${keys} keys; the limit is ${maxMetadataKeys}`,
    );
  }
  const map = depth === 0 ? metadata : { ...metadata, [depthKey]: String(depth) };
  if (sessions !== undefined && keys < maxMetadataKeys) {
    // A chain that does not fit is left out: a cycle then ends at the call's deadline.
    const chained = encodeShared({ ...map, [sessionsKey]: JSON.stringify(sessions) });
    if (chained.length <= maxMetadataBytes) return copyOf(chained);
  }
  const bytes = copyOf(encodeShared(map));
  if (bytes.length > maxMetadataBytes) {
    throw new CallError(
      "too_large",
      `the metadata is ${bytes.length} bytes; the limit is ${maxMetadataBytes}`,
    );
  }
  return bytes;
}

export const noMetadata: Readonly<Record<string, string>> = Object.freeze({});

/** The metadata field of a call. */
interface DecodedMetadata {
  readonly metadata: Record<string, string>;
  readonly depth: number;
  readonly sessions?: readonly string[];
  readonly terms?: GatewayTerms;
}

/** @throws if the text is malformed. */
function decodeTerms(text: string): GatewayTerms {
  const { isRequired, isStrict, isRecheck, recheckMs, wantsFile, part } = JSON.parse(text);
  return {
    isRequired: isRequired === true,
    isStrict: isStrict === true,
    isRecheck: isRecheck === true,
    wantsFile: wantsFile === true,
    part: part
      ? { range: textOrNothing(part.range), ifRange: textOrNothing(part.ifRange) }
      : undefined,
    recheckMs: typeof recheckMs === "number"
      ? Math.min(Math.max(recheckMs, recheckLimits.minMs), recheckLimits.maxMs)
      : undefined,
  };
}

function textOrNothing(value: unknown): string | undefined {
  return typeof value === "string" ? value : undefined;
}

/** Decodes the metadata field. Returns undefined if it is malformed. */
export function decodeMetadata(
  bytes: Uint8Array,
): DecodedMetadata | undefined {
  try {
    if (bytes.length > maxMetadataBytes) return undefined;
    const map = decode(bytes);
    if (typeof map !== "object" || map === null || Array.isArray(map)) return undefined;
    const metadata: Record<string, string> = {};
    let depth = 0;
    let terms: GatewayTerms | undefined;
    let keys = 0;
    for (const key of Object.keys(map)) {
      const value = (map as Record<string, unknown>)[key];
      if (typeof value !== "string" || key === "__proto__") return undefined;
      if (key === depthKey) depth = Number(value);
      else if (key === termsKey) terms = decodeTerms(value);
      else if (key === longAffinityKey) continue;
      else if (keys++ < maxMetadataKeys) metadata[key] = value;
      else return undefined;
    }
    if (!Number.isSafeInteger(depth) || depth < 0) return undefined;
    if (depth === 0 && terms !== undefined) return { metadata, depth, terms };
    // Only a nested call has a chain.
    if (depth === 0 || metadata[sessionsKey] === undefined) return { metadata, depth };
    const { [sessionsKey]: chain, ...others } = metadata;
    const sessions: unknown = JSON.parse(chain);
    const isChain = Array.isArray(sessions) && sessions.every((it) => typeof it === "string");
    return isChain ? { metadata: others, depth, sessions } : undefined;
  } catch {
    return undefined;
  }
}

/** Creates the error for an invalid argument of a call. */
export function invalid(message: string): CallError {
  return new CallError("invalid_argument", message);
}

/** The failure sent instead of a response when too many responses are queued on the link. */
export const responseQueueFull: Failure = Object.freeze({
  code: "overloaded",
  message: "too many unread responses are queued: read them, or make fewer concurrent calls",
  mayHaveRun: true,
});

/** The error that a caller sees. */
export function callErrorOf(failure: Failure, where: CallFailure): CallError {
  const { code, message, mayHaveRun, details, errorName, data, remedy } = failure;
  const told = { mayHaveRun, details, errorName, data, remedy };
  return new CallError(code, message, { ...where, ...firstFailureOf(failure), ...told });
}

/** Returns the `cause` of a repeat's `answer_gone`: the failure of the first call with its key. */
function firstFailureOf(failure: Failure): ErrorOptions {
  if (failure.code !== "answer_gone") return {};
  const { code, message } = partsOf(partsOf(failure.details, "cause").cause, "code", "message");
  if (typeof code !== "string" || !Object.hasOwn(errorCodes, code)) return {};
  return { cause: new CallError(code as ErrorCode, textOf(message), { mayHaveRun: true }) };
}

/** Encodes the input of a call. @throws {CallError} `invalid_argument` or `too_large`. */
export function encodeInput(input: unknown): Uint8Array {
  try {
    return encodeBody(input, "input");
  } catch (error) {
    if (error instanceof CallError) throw error;
    const message = `the input cannot be sent: ${textOf(error)}`;
    throw new CallError(encodingErrorCode(error), message, { cause: error });
  }
}
