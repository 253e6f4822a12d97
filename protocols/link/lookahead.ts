/**
 * Finds the cancellations that follow a request in the same read, so that it is never started.
 *
 * The frame headers of a read are walked at most once, and only if something follows a request.
 * Nothing is validated here: the frame reader does that when it gets there.
 */
import { headerBytes, readU16, readU32 } from "../frame/format.ts";
import { messageTypes } from "../frame/types.ts";
import { resetCodes } from "./control.ts";

const resetType = messageTypes["link.reset"];
const cancelled = resetCodes.indexOf("cancelled");
const deadlineExceeded = resetCodes.indexOf("deadline_exceeded");

/** The cancellations in the read that is being handled. */
export class CancellationLookahead {
  /** The bytes of the read; undefined once they have been searched. */
  #chunk: Uint8Array | undefined;
  /** The offset of the last cancellation of each stream; bounded by the size of the read. */
  #found: Map<number, number> | undefined;

  /** Starts on a read, or with undefined releases the last one. */
  set(chunk: Uint8Array | undefined): void {
    this.#chunk = chunk;
    this.#found = undefined;
  }

  /**
   * Returns true if a frame at or after offset `from` cancels the stream. A frame must start at
   * `from`.
   */
  cancels(stream: number, from: number): boolean {
    if (this.#chunk !== undefined) this.#search(this.#chunk, from);
    return this.#found !== undefined && (this.#found.get(stream) ?? -1) >= from;
  }

  #search(bytes: Uint8Array, from: number): void {
    this.#chunk = undefined;
    for (let at = from; at + headerBytes + 5 <= bytes.length;) {
      const start = at + headerBytes;
      const size = readU32(bytes, at + 8);
      if (readU16(bytes, at + 6) === resetType && size >= 5) {
        const code = bytes[start + 4];
        if (code === cancelled || code === deadlineExceeded) {
          (this.#found ??= new Map()).set(readU32(bytes, start), at);
        }
      }
      at = start + size;
    }
  }
}
