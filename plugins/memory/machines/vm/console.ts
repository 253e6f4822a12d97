/**
 * A guest's recent serial output. It is kept in the replicated memory, so a reader that asks by
 * offset sees no gap and no repetition after a failover.
 */
import { pageBytes } from "@mycnet/protocols/pages";
import type { ConsoleOutput } from "../../../../core/mod.ts";

/** The size of the ring. */
export const consoleBytes = 256 * 1024;

/** A ring buffer of recent serial console output, kept in the replicated memory. */
export class ConsoleRing {
  /** Total bytes written by the guest. */
  written = 0;
  /** Total bytes released to readers. */
  released = 0;
  readonly #ring: Uint8Array;
  readonly #wrote: (page: number) => void;

  /** @param wrote Called for each page of the ring that is written. */
  constructor(ring: Uint8Array, wrote: (page: number) => void) {
    this.#ring = ring;
    this.#wrote = wrote;
  }

  /** Appends output. It cannot be read until it is released. */
  append(bytes: Uint8Array): void {
    for (let from = 0; from < bytes.length;) {
      const at = this.written % this.#ring.length;
      const piece = bytes.subarray(from, from += pageBytes - at % pageBytes);
      this.#ring.set(piece, at);
      this.#wrote(Math.floor(at / pageBytes));
      this.written += piece.length;
    }
  }

  /** Reads the released output from an offset, as far as the ring still holds it. */
  read(from: number): ConsoleOutput {
    const ring = this.#ring;
    const offset = Math.min(Math.max(from, this.written - ring.length), this.released);
    const bytes = new Uint8Array(this.released - offset);
    return { offset, bytes: bytes.map((_, at) => ring[(offset + at) % ring.length]) };
  }
}
