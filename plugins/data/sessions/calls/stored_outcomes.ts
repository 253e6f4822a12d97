/**
 * Encodes the result or error of a pipelined call that changed nothing, for its receipt. With that
 * receipt, the caller's next call may run without waiting for this one's answer.
 *
 * A result is MessagePack. An error is the byte 0xc1, which MessagePack never uses, and then the
 * failure as it is sent between nodes.
 */
import { joinBytes } from "@mycnet/protocols/bytes";
import { decode } from "@mycnet/protocols/codec";
import {
  CallError,
  decodeFailure,
  encodeFailure,
  isNotOwner,
  partsOf,
} from "../../../../core/mod.ts";
import { bytesOfResult } from "../../../shared/encoding/encoded_result.ts";

const errorMarker = 0xc1;
/** A larger outcome costs more to replicate than the next call's wait. */
const maxOutcomeBytes = 1024;

/** Returns a result as it is stored, or undefined if it is not worth storing. */
export function encodeResult(result: unknown): Uint8Array | undefined {
  try {
    return ifSmall(bytesOfResult(result));
  } catch {
    return undefined; // The services layer reports it.
  }
}

/**
 * Returns an error as it is stored. Only a `CallError` that `type`'s own handler has made is
 * stored.
 */
export function encodeError(type: string, error: unknown): Uint8Array | undefined {
  if (partsOf(error, "name").name !== "CallError") return undefined;
  const { code, message, details, errorName, data, remedy, method, service } = error as CallError;
  if (method !== undefined || (service ?? type) !== type || isNotOwner(details)) return undefined;
  const failure = encodeFailure({ code, message, details, errorName, data, remedy });
  return ifSmall(joinBytes([Uint8Array.of(errorMarker), failure]));
}

/** Returns a stored result, or throws a stored error. */
export function decodeOutcome(type: string, stored: Uint8Array): unknown {
  if (stored[0] !== errorMarker) return decode(stored);
  const { code, message, ...rest } = decodeFailure(stored.subarray(1));
  throw new CallError(code, message, { ...rest, service: type });
}

function ifSmall(bytes: Uint8Array): Uint8Array | undefined {
  return bytes.length <= maxOutcomeBytes ? bytes : undefined;
}
