/**
 * The compressed bodies of one link.
 *
 * A compressed body declares its original size, and the driver's hook must produce exactly that
 * many bytes. Any other outcome is the sender's fault and closes the link.
 *
 * Bodies that were queued before a renegotiation can arrive after it. So every body names its
 * algorithm, and the link accepts all that the handshake agreed on.
 */
import type { Compressor } from "../frame/fragment.ts";
import type { CompressionLevel, NegotiatedProfile } from "../negotiation/mod.ts";
import { textOf } from "../text.ts";
import type { LinkCompression } from "./types.ts";
import { Violation } from "./violation.ts";

/** The algorithms' names; the index is the number on the wire. */
const algorithmNames: readonly string[] = ["none", "zstd", "lz4", "snappy"];

/** Returns true if an algorithm has a number on the wire. */
export function isAlgorithm(name: string): boolean {
  return algorithmNames.indexOf(name) > 0;
}

/** Compresses and decompresses the bodies of one link through the driver's hook. */
export class BodyCompression implements Compressor {
  /** The wire number of the algorithm for outgoing bodies. */
  algorithm: number;
  /** Infinite while nothing is compressed. */
  thresholdBytes: number;
  /** 0 while the algorithm is that of the handshake. */
  fragmentAlgorithm = 0;
  /** Bytes saved in both directions. */
  savedBytes = 0;
  readonly #hook: LinkCompression;
  readonly #initial: number;
  readonly #configuredThresholdBytes: number;
  #accepted: readonly number[];

  /** @param algorithm its number on the wire. */
  constructor(hook: LinkCompression, algorithm: number, thresholdBytes: number) {
    this.#hook = hook;
    this.algorithm = this.#initial = algorithm;
    this.#accepted = [algorithm];
    this.thresholdBytes = this.#configuredThresholdBytes = thresholdBytes;
  }

  /** Returns the compression of a profile, or undefined if it has none. */
  static of(
    profile: NegotiatedProfile,
    thresholdBytes: number,
    make: ((profile: NegotiatedProfile) => LinkCompression | undefined) | undefined,
  ): BodyCompression | undefined {
    const name = profile.inForce.compression;
    const hook = isAlgorithm(name) ? make?.(profile) : undefined;
    return hook && new BodyCompression(hook, algorithmNames.indexOf(name), thresholdBytes);
  }

  /** Time spent in the hook so far. */
  get cpuMs(): number {
    return this.#hook.cpuMs ?? 0;
  }

  /** Sets the algorithms that the peer may use. */
  accept(names: readonly string[]): void {
    this.#accepted = names.map((it) => algorithmNames.indexOf(it));
  }

  /** Changes how outgoing bodies are compressed. */
  use(name: string, level: CompressionLevel): void {
    this.#hook.use?.(name, level);
    this.thresholdBytes = name === "none" ? Infinity : this.#configuredThresholdBytes;
    if (name === "none" || this.#hook.use === undefined) return;
    this.algorithm = algorithmNames.indexOf(name);
    this.fragmentAlgorithm = this.algorithm === this.#initial ? 0 : this.algorithm;
  }

  compress(bytes: Uint8Array, type: number): Uint8Array | undefined {
    try {
      const compressed = this.#hook.compress(bytes, type);
      if (compressed !== undefined) {
        this.savedBytes += Math.max(0, bytes.length - compressed.length);
      }
      return compressed;
    } catch {
      // The body is sent uncompressed instead.
      return undefined;
    }
  }

  /**
   * @param algorithm the wire number. Default: the algorithm of the handshake.
   * @throws {FrameError} if the result is not exactly `size` bytes.
   */
  decompress(bytes: Uint8Array, size: number, algorithm: number = this.#initial): Uint8Array {
    if (!this.#accepted.includes(algorithm)) {
      throw new Violation("bad_compression", `a body compressed by algorithm ${algorithm}`);
    }
    let plain: Uint8Array;
    try {
      plain = this.#hook.decompress(bytes, size, algorithmNames[algorithm]);
    } catch (error) {
      throw new Violation("bad_compression", `corrupt compressed data: ${textOf(error)}`);
    }
    if (plain.length !== size) {
      throw new Violation(
        "bad_compression",
        `compressed data expands to ${plain.length} bytes instead of ${size}`,
      );
    }
    this.savedBytes += Math.max(0, size - bytes.length);
    return plain;
  }
}
