/**
 * LZ4 and Snappy in their block formats. Each library is loaded when a profile first names it.
 *
 * Neither library is trusted to bound its output: a block's size is checked before it is expanded.
 */

/** A block compression algorithm. */
export interface BlockCodec {
  /** Returns the compressed bytes, which are valid until the next call; undefined if it fails. */
  compress(bytes: Uint8Array): Uint8Array | undefined;
  /** Returns exactly `size` bytes. @throws if the block is corrupt or has another size. */
  decompress(bytes: Uint8Array, size: number): Uint8Array;
}

/** The largest block, which is the largest slice of a link. */
const maxBlockBytes = 256 * 1024;

/**
 * The LZ4 block format wants the last match to start at least 12 bytes before the end, and lz4js
 * keeps only 10. So many bytes are withheld from it, and added to the last literals.
 */
const lz4HeldBack = 2;

const loaders: Readonly<Record<string, () => Promise<BlockCodec>>> = {
  lz4: loadLz4,
  snappy: loadSnappy,
};
const loaded = new Map<string, BlockCodec>();

/** The names of the block codecs. */
export const blockCodecNames: readonly string[] = Object.keys(loaders);

/** Loads one of {@linkcode blockCodecNames}. Rejects if its library cannot be imported. */
export async function loadBlockCodec(name: string): Promise<BlockCodec> {
  if (!loaded.has(name)) loaded.set(name, await loaders[name]());
  return loaded.get(name)!;
}

/** Returns a codec if it has been loaded. */
export function blockCodec(name: string): BlockCodec | undefined {
  return loaded.get(name);
}

async function loadLz4(): Promise<BlockCodec> {
  const { default: lz4 } = await import("lz4js");
  const table = new Uint32Array(1 << 16);
  const output = new Uint8Array(lz4.compressBound(maxBlockBytes));
  return {
    compress(bytes) {
      if (bytes.length > maxBlockBytes) return undefined;
      // A stale entry could point at or beyond the current position, so the table is cleared.
      const end = Math.max(0, bytes.length - lz4HeldBack);
      const length: number = lz4.compressBlock(bytes, output, 0, end, table.fill(0));
      if (length === 0) return undefined;
      const { lastToken, lastLiterals } = scanLz4(output.subarray(0, length));
      return endLz4Block(output, lastToken, bytes.subarray(end - lastLiterals));
    },
    decompress(bytes, size) {
      checkSize(scanLz4(bytes).size, size);
      const plain = new Uint8Array(size);
      lz4.decompressBlock(bytes, plain, 0, bytes.length, 0);
      return plain;
    },
  };
}

async function loadSnappy(): Promise<BlockCodec> {
  const { snappyCompressor, snappyUncompressor } = await import("hysnappy");
  const compress = snappyCompressor();
  const uncompress = snappyUncompressor();
  return {
    compress: (bytes) => bytes.length > maxBlockBytes ? undefined : compress(bytes),
    decompress(bytes, size) {
      checkSize(snappySize(bytes), size);
      return uncompress(bytes, size);
    },
  };
}

function checkSize(found: number, declared: number): void {
  if (found !== declared) throw new Error(`the block holds ${found} bytes, not ${declared}`);
}

function checkBounds(block: Uint8Array, at: number, size: number): void {
  if (at > block.length) throw new Error("the block is truncated");
  if (Math.max(size, block.length) > maxBlockBytes) {
    throw new Error(`the block exceeds ${maxBlockBytes} bytes`);
  }
}

function checkOffset(offset: number, size: number): void {
  if (!(offset > 0 && offset <= size)) throw new Error("a match points outside the block");
}

/** Writes the last sequence of an LZ4 block, which has only literals, and returns the block. */
function endLz4Block(output: Uint8Array, at: number, literals: Uint8Array): Uint8Array {
  output[at++] = Math.min(literals.length, 15) << 4;
  for (let rest = literals.length - 15; rest >= 0; rest -= 255) output[at++] = Math.min(rest, 255);
  output.set(literals, at);
  return output.subarray(0, at + literals.length);
}

/**
 * Returns the expanded size of an LZ4 block, and the offset and literal count of its last sequence.
 * @throws if a length or offset is out of bounds.
 */
function scanLz4(block: Uint8Array): { size: number; lastToken: number; lastLiterals: number } {
  let size = 0;
  for (let at = 0; at < block.length;) {
    const start = at;
    const token = block[at++];
    let literals = token >> 4;
    if (literals === 15) { do literals += block[at] ?? 0; while (block[at++] === 255); }
    at += literals;
    size += literals;
    checkBounds(block, at, size);
    if (at === block.length) return { size, lastToken: start, lastLiterals: literals };
    checkOffset(block[at] | block[at + 1] << 8, size);
    at += 2;
    let match = token & 15;
    if (match === 15) { do match += block[at] ?? 0; while (block[at++] === 255); }
    size += match + 4;
  }
  throw new Error("the block is truncated");
}

/** Returns the expanded size of a Snappy block. @throws if a length or offset is out of bounds. */
function snappySize(block: Uint8Array): number {
  let at = 0;
  let declared = 0;
  do declared += (block[at] & 127) * 128 ** at; while (block[at++] >= 128 && at < 5);
  checkBounds(block, at, declared);
  let size = 0;
  while (at < block.length) {
    const tag = block[at++];
    const kind = tag & 3;
    const upper = tag >> 2;
    if (kind === 0) {
      const extra = Math.max(0, upper - 59);
      const length = 1 + (extra === 0 ? upper : littleEndian(block, at, extra));
      at += extra + length;
      size += length;
    } else if (kind === 1) {
      checkOffset(tag >> 5 << 8 | block[at++], size);
      size += 4 + (upper & 7);
    } else {
      const width = kind === 2 ? 2 : 4;
      checkOffset(littleEndian(block, at, width), size);
      at += width;
      size += upper + 1;
    }
  }
  checkBounds(block, at, size);
  checkSize(size, declared);
  return size;
}

function littleEndian(bytes: Uint8Array, at: number, width: number): number {
  let value = 0;
  for (let i = width - 1; i >= 0; i--) value = value * 256 + (bytes[at + i] ?? 0);
  return value;
}
