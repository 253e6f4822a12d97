/**
 * The index of an SSTable: the checksum and last key of each block, and a Bloom filter of its keys.
 * It is searched as bytes, so it takes no more memory than disk space.
 *
 *     index = count:u32 (checksum:u32 keyEnd:u32)* key* filter
 */
import { crc32 } from "node:zlib";
import { compareBytes, uint32At } from "./block.ts";

const countBytes = 4;
/** A block's entry is its checksum, and then the position at which its last key ends. */
const entryBytes = 8;
const keyEndOffset = 4;
/** With these, a filter passes 0.3% of the absent keys. */
const filterBitsPerKey = 12;
const filterProbes = 8;

/** A block with the key of its last row. */
export interface IndexedBlock {
  readonly bytes: Uint8Array;
  readonly lastKey: Uint8Array;
}

/** Encodes the index of blocks whose keys have these hashes. */
export function encodeIndex(
  blocks: readonly IndexedBlock[],
  hashes: readonly number[],
): Uint8Array {
  let keyEnd = entryStart(blocks.length);
  const filterStart = blocks.reduce((sum, it) => sum + it.lastKey.length, keyEnd);
  const filterBytes = Math.ceil(hashes.length * filterBitsPerKey / 8) + 8;
  const index = new Uint8Array(filterStart + filterBytes);
  const view = new DataView(index.buffer);
  view.setUint32(0, blocks.length, true);
  blocks.forEach(({ bytes, lastKey }, at) => {
    index.set(lastKey, keyEnd);
    keyEnd += lastKey.length;
    view.setUint32(entryStart(at), crc32(bytes), true);
    view.setUint32(entryStart(at) + keyEndOffset, keyEnd, true);
  });
  for (const hash of hashes) {
    for (let probe = 0; probe < filterProbes; probe++) {
      const bit = bitOf(hash, probe, filterBytes * 8);
      index[filterStart + (bit >>> 3)] |= 1 << (bit & 7);
    }
  }
  return index;
}

/** Returns the checksum of a block. */
export function checksumAt(index: Uint8Array, block: number): number {
  return uint32At(index, entryStart(block));
}

/** Returns the position of the Bloom filter. */
export function filterStartOf(index: Uint8Array): number {
  return keyStartOf(index, uint32At(index, 0));
}

/** False if the SSTable has no key with this hash. */
export function mayContain(index: Uint8Array, filterStart: number, hash: number): boolean {
  const bits = (index.length - filterStart) * 8;
  for (let probe = 0; probe < filterProbes; probe++) {
    const bit = bitOf(hash, probe, bits);
    if ((index[filterStart + (bit >>> 3)] & 1 << (bit & 7)) === 0) return false;
  }
  return true;
}

/** Returns the first of `count` blocks that does not end before a key, or else `count`. */
export function firstBlockReaching(index: Uint8Array, count: number, key: Uint8Array): number {
  let low = 0;
  let high = count;
  while (low < high) {
    const middle = (low + high) >>> 1;
    const start = keyStartOf(index, middle);
    const end = keyStartOf(index, middle + 1);
    if (compareBytes(index, start, end, key, 0, key.length) < 0) low = middle + 1;
    else high = middle;
  }
  return low;
}

function entryStart(block: number): number {
  return countBytes + block * entryBytes;
}

/** The first key follows the entries. Each other key starts where the previous one ends. */
function keyStartOf(index: Uint8Array, block: number): number {
  if (block === 0) return entryStart(uint32At(index, 0));
  return uint32At(index, entryStart(block - 1) + keyEndOffset);
}

/** Double hashing (Kirsch and Mitzenmacher, 2006), with the rotated hash as the second one. */
function bitOf(hash: number, probe: number, bits: number): number {
  const step = hash >>> 17 | hash << 15;
  return ((hash + Math.imul(probe, step)) & 0x3fffffff) % bits;
}
