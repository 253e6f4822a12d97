/**
 * Fragments: a message larger than a slice, cut into frames of type `link.fragment`.
 *
 *     lane 1 | flags 1 | first: type 2, total 4 | compressed: original 4 | bytes
 *
 * `total` is the size of the message's whole payload, prefix and body, and `type`
 * the type it would have had in one frame. Each lane carries one fragmented message at a
 * time. `original` is the size of this fragment before compression. Bits 3 and 4
 * of the flags name the algorithm, if a renegotiation replaced that of the handshake.
 *
 * The reader does not trust announced sizes: each lane's buffer grows with the bytes received,
 * up to the maximum message size. Any inconsistency is the peer's fault.
 */
import {
  FrameError,
  headerBytes,
  readU16,
  readU32,
  writeHeader,
  writeU16,
  writeU32,
} from "./format.ts";
import { compressedFieldBytes, flag, laneCount } from "./prefix.ts";
import { messageTypes } from "./types.ts";

/** Fragment flags: first or last of its message, and compressed. */
export const fragmentFlag = { first: 1 << 0, last: 1 << 1, compressed: 1 << 2 } as const;

/** The maximum slice size on any link, and so the maximum fragment size, in bytes. */
export const maxSliceBytes: number = 256 * 1024;

const algorithmShift = 3;
const firstMessageType = 0x0100;
const firstCapacity = 64 * 1024;
// Trades the cost of copying on growth against allocating for bytes that may never arrive.
const growthFactor = 4;
const assembledBuffers = new WeakSet<ArrayBufferLike>();

/**
 * Writes a fragment's frame header and prefix. Returns the offset of its data.
 * @param type used with the flag `first`.
 * @param size the total size with `first`, or the original size with `compressed`; never both.
 * @param length the length of the data.
 */
export function writeFragment(
  target: Uint8Array,
  at: number,
  version: number,
  lane: number,
  flags: number,
  type: number,
  size: number,
  length: number,
): number {
  const start = at + headerBytes;
  target[start] = lane;
  target[start + 1] = flags;
  let end = start + 2;
  if (flags & fragmentFlag.first) {
    writeU16(target, end, type);
    writeU32(target, end + 2, size);
    end += 6;
  } else if (flags & fragmentFlag.compressed) {
    writeU32(target, end, size);
    end += 4;
  }
  writeHeader(target, at, version, messageTypes["link.fragment"], end - start + length);
  return end;
}

/** The message being reassembled in one lane. */
interface Assembly {
  type: number;
  total: number;
  held: number;
  buffer: Uint8Array<ArrayBuffer>;
}

/** A reassembled message, whose payload is `bytes` up to `end`. */
export interface AssembledMessage {
  /** The message type, as in a frame header. */
  readonly type: number;
  /** A buffer that starts with the payload and may be longer. */
  readonly bytes: Uint8Array;
  /** Where the payload ends. */
  readonly end: number;
}

/** Reassembles the fragments of one link. */
export class FragmentReader {
  /** The largest message allowed, in bytes. */
  readonly #maxBytes: number;
  readonly #decompress: (bytes: Uint8Array, size: number, algorithm?: number) => Uint8Array;
  readonly #lanes: (Assembly | undefined)[] = new Array(laneCount).fill(undefined);

  /**
   * Creates a reader.
   * @param decompress returns exactly `size` bytes, or throws a {@linkcode FrameError}.
   */
  constructor(
    maxBytes: number,
    decompress: (bytes: Uint8Array, size: number, algorithm?: number) => Uint8Array,
  ) {
    this.#maxBytes = maxBytes;
    this.#decompress = decompress;
  }

  /** The number of buffered bytes of unfinished messages. */
  get heldBytes(): number {
    return this.#lanes.reduce((sum, lane) => sum + (lane?.held ?? 0), 0);
  }

  /** The memory allocated for unfinished messages, in bytes. */
  get capacityBytes(): number {
    return this.#lanes.reduce((sum, lane) => sum + (lane?.buffer.length ?? 0), 0);
  }

  /**
   * Adds the fragment between `start` and `end`. Returns the message if it is now complete.
   * @throws {FrameError} if the fragment is invalid.
   */
  push(bytes: Uint8Array, start: number, end: number): AssembledMessage | undefined {
    if (end - start < 2) throw invalidFragment("shorter than its fixed part");
    const lane = bytes[start]!;
    const flags = bytes[start + 1]!;
    let at = start + 2;
    if (lane >= laneCount) throw invalidFragment(`of lane ${lane}`);
    let assembly = this.#lanes[lane];
    if (flags & fragmentFlag.first) {
      if (assembly !== undefined) throw invalidFragment("that begins a message inside another");
      if (end - at < 6) throw invalidFragment("without a type and a total");
      assembly = this.#begin(readU16(bytes, at), readU32(bytes, at + 2));
      this.#lanes[lane] = assembly;
      at += 6;
    } else if (assembly === undefined) throw invalidFragment("of a message that never began");
    let size = end - at;
    if (flags & fragmentFlag.compressed) {
      if (size < 4) throw invalidFragment("without its original size");
      size = readU32(bytes, at);
      at += 4;
      if (size > maxSliceBytes) throw invalidFragment(`of ${size} bytes before compression`);
    }
    if (size === 0) throw invalidFragment("without bytes");
    if (size > assembly.total - assembly.held) {
      throw invalidFragment("beyond the end of its message");
    }
    let piece = bytes.subarray(at, end);
    if (flags & fragmentFlag.compressed) {
      piece = this.#decompress(piece, size, flags >> algorithmShift & 3 || undefined);
    }
    append(assembly, piece);
    const last = (flags & fragmentFlag.last) !== 0;
    if (last !== (assembly.held === assembly.total)) {
      throw invalidFragment(
        last ? "that ends its message too early" : "that does not end its message",
      );
    }
    if (!last) return undefined;
    this.#lanes[lane] = undefined;
    assembledBuffers.add(assembly.buffer.buffer);
    return { type: assembly.type, bytes: assembly.buffer, end: assembly.total };
  }

  /** Discards unfinished messages. */
  clear(): void {
    this.#lanes.fill(undefined);
  }

  #begin(type: number, total: number): Assembly {
    if (type < firstMessageType) throw invalidFragment(`of a control frame`);
    if (total > this.#maxBytes) {
      throw new FrameError(
        "peer",
        `a message of ${total} bytes arrived where at most ${this.#maxBytes} are allowed`,
      );
    }
    return { type, total, held: 0, buffer: new Uint8Array(0) };
  }
}

/** True if a large body fills most of a buffer that was assembled from fragments, which nothing reuses. */
export function isAssembled(body: Uint8Array): boolean {
  if (body.length < firstCapacity / 2) return false;
  return assembledBuffers.has(body.buffer) && 2 * body.length > body.buffer.byteLength;
}

function append(assembly: Assembly, piece: Uint8Array): void {
  const held = assembly.held + piece.length;
  if (held > assembly.buffer.length) {
    const grown = Math.max(held, firstCapacity, growthFactor * assembly.buffer.length);
    const buffer = new Uint8Array(Math.min(assembly.total, grown));
    buffer.set(assembly.buffer.subarray(0, assembly.held));
    assembly.buffer = buffer;
  }
  assembly.buffer.set(piece, assembly.held);
  assembly.held = held;
}

function invalidFragment(what: string): FrameError {
  return new FrameError("peer", `a fragment ${what}`);
}

/** Compresses outgoing bodies. */
export interface Compressor {
  /** The algorithm's wire number. */
  readonly algorithm: number;
  /** The wire number that fragments carry. Default 0: the algorithm of the handshake. */
  readonly fragmentAlgorithm?: number;
  /** Bodies below this size are not compressed. */
  readonly thresholdBytes: number;
  /**
   * Returns the compressed bytes, valid until the next call, or undefined if compression does not
   * pay off.
   */
  compress(bytes: Uint8Array, type: number): Uint8Array | undefined;
}

// A piece smaller than this waits for the next slice.
const minPieceBytes = 4 * 1024;

/**
 * An outgoing frame with a large body, which is fragmented and compressed as it is sent.
 *
 * The queue holds the prefix and a reference to the body, which the link owns until it is fully
 * sent. A body of at most one slice is sent as an ordinary frame. For a larger one, the first
 * fragment carries the prefix and the rest carry the body, so at most one slice is copied or
 * compressed at a time.
 */
export class LargeFrame {
  /** The unsent bytes of header, prefix and body, counted as if unfragmented. */
  left: number;
  readonly #lane: number;
  readonly #version: number;
  readonly #type: number;
  readonly #prefix: Uint8Array;
  readonly #body: Uint8Array;
  #at = 0;

  /**
   * Creates an unsent frame.
   * @param prefix the payload before the body; must not change afterwards.
   */
  constructor(lane: number, version: number, type: number, prefix: Uint8Array, body: Uint8Array) {
    this.#lane = lane;
    this.#version = version;
    this.#type = type;
    this.#prefix = prefix;
    this.#body = body;
    this.left = headerBytes + prefix.length + body.length;
  }

  /** True if enough of the frame fits in the `room` left in a slice of `sliceBytes`. */
  fits(room: number, sliceBytes: number): boolean {
    if (room === sliceBytes) return true;
    return room >= (this.#goesWhole(sliceBytes) ? this.left : Math.min(this.left, minPieceBytes));
  }

  /** Slices differ in size, so a frame that has been cut once stays in fragments. */
  #goesWhole(sliceBytes: number): boolean {
    return this.#body.length <= sliceBytes && this.#at === 0;
  }

  /**
   * Writes the next piece at `at`, at most `room` bytes of the body, and returns the end of it.
   * `target` has room for that, for the prefix, and for three headers.
   */
  cut(
    target: Uint8Array,
    at: number,
    room: number,
    sliceBytes: number,
    compressor: Compressor | undefined,
  ): number {
    const size = this.#body.length;
    if (compressor !== undefined && size < compressor.thresholdBytes) compressor = undefined;
    if (this.#goesWhole(sliceBytes)) return this.#writeWhole(target, at, compressor);
    if (this.left > size) at = this.#writeFirst(target, at);
    const piece = this.#body.subarray(this.#at, this.#at + room);
    this.#at += piece.length;
    this.left -= piece.length;
    let flags: number = this.left === 0 ? fragmentFlag.last : 0;
    let bytes = piece;
    const compressed = compressor?.compress(piece, this.#type);
    if (compressed !== undefined && compressed.length < piece.length) {
      bytes = compressed;
      flags |= fragmentFlag.compressed | (compressor!.fragmentAlgorithm ?? 0) << algorithmShift;
    }
    const start = writeFragment(
      target,
      at,
      this.#version,
      this.#lane,
      flags,
      0,
      piece.length,
      bytes.length,
    );
    target.set(bytes, start);
    return start + bytes.length;
  }

  /** Writes the first fragment, which carries only the prefix. */
  #writeFirst(target: Uint8Array, at: number): number {
    const prefix = this.#prefix;
    const total = prefix.length + this.#body.length;
    const start = writeFragment(
      target,
      at,
      this.#version,
      this.#lane,
      fragmentFlag.first,
      this.#type,
      total,
      prefix.length,
    );
    target.set(prefix, start);
    this.left = this.#body.length;
    return start + prefix.length;
  }

  /** Writes the whole message as an ordinary frame. */
  #writeWhole(target: Uint8Array, at: number, compressor: Compressor | undefined): number {
    const prefix = this.#prefix;
    const start = at + headerBytes;
    target.set(prefix, start);
    let end = start + prefix.length;
    let body = this.#body;
    const compressed = compressor?.compress(body, this.#type);
    if (compressed !== undefined && compressed.length + compressedFieldBytes < body.length) {
      target[end] = compressor!.algorithm;
      writeU32(target, end + 1, body.length);
      end += compressedFieldBytes;
      target[start] = target[start]! | flag.compressed >> 8;
      writeU16(target, start + 2, end - start);
      body = compressed;
    }
    target.set(body, end);
    end += body.length;
    writeHeader(target, at, this.#version, this.#type, end - start);
    this.left = 0;
    return end;
  }
}
