/**
 * A chunk: a few pages, or a piece of an attachment, as one message. protocols/link/README.md has the
 * layout.
 */

/** Bytes of a page. */
export const pageBytes = 4096;

/** Sizes and bounds, the same at both ends. */
export const pageLimits = {
  /**
   * Maximum pages per chunk. With its header, a chunk fits one link slice and is never fragmented.
   */
  chunkPages: 15,
  /** Bytes of a chunk's payload. */
  payloadBytes: 61_440,
  /** The size of the chunk header, in bytes. */
  headBytes: 96,
  /** Bytes of one attachment, 256 MiB. */
  attachmentBytes: 268_435_456,
  /** Unapplied bytes at which a sender stops taking checkpoints, 128 MiB. */
  lagBytes: 134_217_728,
} as const;

/** The header of a chunk. */
export interface ChunkHead {
  /** The chunk's sequence number in its channel, from 0. */
  readonly sequence: number;
  /** The sequence number of its checkpoint's first chunk. All earlier chunks are applied first. */
  readonly after: number;
  /** The number of chunks in its checkpoint; 0 for an independent chunk of the initial sync. */
  readonly count: number;
  /** The number of its checkpoint. */
  readonly checkpoint: number;
  /** The page numbers in the payload; empty for a piece of the attachment. */
  readonly pages: readonly number[];
  /** A bit mask of the pages that are XOR deltas against the receiver's copy. */
  readonly deltas: number;
  /** The uncompressed payload size in bytes. */
  readonly length: number;
}

/** The payload compression (zstd), which the driver supplies. */
export interface PageCompression {
  /** The compressed bytes. */
  compress(bytes: Uint8Array): Uint8Array;
  /** Decompresses. Throws if the output would exceed `length` bytes. */
  decompress(bytes: Uint8Array, length: number): Uint8Array;
}

/** Writes a chunk header at the start of `bytes`. */
export function writeChunkHead(bytes: Uint8Array, head: ChunkHead): void {
  const view = new DataView(bytes.buffer, bytes.byteOffset, pageLimits.headBytes);
  view.setUint16(0, head.pages.length);
  view.setUint16(2, head.deltas);
  view.setUint32(4, head.count);
  view.setFloat64(8, head.sequence);
  view.setFloat64(16, head.after);
  view.setFloat64(24, head.checkpoint);
  view.setUint32(32, head.length);
  for (let at = 0; at < pageLimits.chunkPages; at++) {
    view.setUint32(36 + 4 * at, head.pages[at] ?? 0);
  }
}

/**
 * Reads a chunk header for a memory of `memoryPages` pages.
 * @throws {RangeError} if it is invalid.
 */
export function readChunkHead(bytes: Uint8Array, memoryPages: number): ChunkHead {
  const { headBytes, chunkPages, payloadBytes } = pageLimits;
  expect(bytes.length >= headBytes, "head");
  const view = new DataView(bytes.buffer, bytes.byteOffset, headBytes);
  expect(view.getUint16(0) <= chunkPages, "number of pages");
  const pages: number[] = [];
  for (let at = 0; at < view.getUint16(0); at++) pages.push(view.getUint32(36 + 4 * at));
  const count = view.getUint32(4);
  const sequence = view.getFloat64(8);
  const after = view.getFloat64(16);
  const checkpoint = view.getFloat64(24);
  const length = view.getUint32(32);
  expect(pages.every((it) => it < memoryPages), "page");
  expect(
    [sequence, after, checkpoint].every((it) => Number.isSafeInteger(it) && it >= 0),
    "number",
  );
  expect(after <= sequence && (count === 0 || sequence < after + count), "sequence");
  expect(pages.length > 0 ? length === pages.length * pageBytes : length <= payloadBytes, "length");
  expect(bytes.length - headBytes <= length, "payload");
  return { sequence, after, count, checkpoint, pages, deltas: view.getUint16(2), length };
}

function expect(holds: boolean, field: string): void {
  if (!holds) throw new RangeError(`a chunk has an invalid ${field}`);
}

/** The words of a page. The memory must begin at a multiple of 4 in its buffer. */
export function pageWords(memory: Uint8Array, page: number): Int32Array {
  return new Int32Array(memory.buffer, memory.byteOffset + page * pageBytes, pageBytes / 4);
}

/** Formats page numbers as ranges, e.g. `"3-7, 12"`. Long lists are truncated. */
export function pageRanges(pages: readonly number[]): string {
  const ranges: [first: number, last: number][] = [];
  for (const page of pages.toSorted((a, b) => a - b)) {
    const range = ranges.at(-1);
    if (range !== undefined && page <= range[1] + 1) range[1] = page;
    else ranges.push([page, page]);
  }
  const shown = ranges.slice(0, 16).map(([a, b]) => a === b ? `${a}` : `${a}-${b}`).join(", ");
  return ranges.length > 16 ? `${shown} and ${ranges.length - 16} more ranges` : shown;
}
