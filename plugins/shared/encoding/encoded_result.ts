/** Lets a table's record go from its shard to the caller as the bytes in which it is stored. */
import { encode } from "@mycnet/protocols/codec";
import { decodeState } from "./stored_state.ts";

/** A handler's result that is encoded already. Nothing may change its bytes. */
export class EncodedResult {
  readonly bytes: Uint8Array;

  constructor(bytes: Uint8Array) {
    this.bytes = bytes;
  }
}

/** Returns the bytes of a handler's result. @throws {CodecError} */
export function bytesOfResult(result: unknown): Uint8Array {
  return result instanceof EncodedResult ? result.bytes : encode(result, "result");
}

/** Returns a handler's result as middleware sees it. */
export function valueOfResult(result: unknown): unknown {
  return result instanceof EncodedResult ? decodeState(result.bytes) : result;
}
