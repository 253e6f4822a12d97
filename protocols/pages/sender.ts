/**
 * The sending end of memory replication (after Cully et al., "Remus", NSDI 2008).
 *
 * A checkpoint is copied into numbered chunks immediately, so that writers can continue. Each chunk
 * is kept until it is acknowledged. The receiver applies what it can before it acknowledges, so
 * every checkpoint before the oldest unacknowledged chunk is applied.
 *
 * The initial sync is one pass over the live memory, in the same sequence as the checkpoints. Pages
 * written behind the pass are in the next checkpoint, so the sync ends at any write rate.
 *
 * A chunk is packed when it is first sent. Its pages are XORed with their last sent version, if a
 * bounded cache has it (as in QEMU's XBZRLE), and then compressed.
 */
import {
  type ChunkHead,
  pageBytes,
  type PageCompression,
  pageLimits,
  pageWords,
  writeChunkHead,
} from "./chunk.ts";

const { chunkPages, headBytes, payloadBytes } = pageLimits;
/** The maximum number of pooled full-size buffers. Allocating one costs more than filling it. */
const maxPooledBuffers = 256;
/** The maximum pages that one step of the initial sync scans. */
const stepPages = 256;
/** Pages of the cache that are allocated at once. */
const blockPages = 64;
/** The maximum chunks sent uncompressed after one that did not compress. */
const maxCompressionBackoff = 64;

/** An outgoing chunk, kept until it is acknowledged. */
export interface OutgoingChunk extends ChunkHead {
  /** Space for the header, followed by the payload. */
  readonly buffer: Uint8Array;
  /** See {@linkcode ChunkHead.deltas}. */
  deltas: number;
  /** The message, once it is packed. */
  packed: Uint8Array | undefined;
  /** True once the receiver has it. */
  acknowledged: boolean;
}

/** Splits a memory's checkpoints into chunks and tracks which are applied. */
export class PageSender {
  /** Payload bytes packed, and the resulting bytes on the wire. */
  readonly sent = { pageBytes: 0, wireBytes: 0 };
  readonly #compression: PageCompression;
  readonly #cache: DeltaCache;
  /** The chunks by sequence number, from the oldest unacknowledged one. */
  readonly #chunks = new Map<number, OutgoingChunk>();
  readonly #buffers: Uint8Array[] = [];
  #sequence = 0;
  #applied = 0;
  /** The sequence number after the latest checkpoint. */
  #barrier = 0;
  #lagBytes = 0;
  #filledPages = 0;
  #compressionBackoff = 0;
  #uncompressedLeft = 0;

  /**
   * Creates a sender.
   * @param cachePages the number of sent pages to cache for deltas; at least 1.
   */
  constructor(compression: PageCompression, cachePages: number) {
    this.#compression = compression;
    this.#cache = new DeltaCache(cachePages);
  }

  /** The sequence of the next chunk. */
  get sequence(): number {
    return this.#sequence;
  }

  /** All chunks below this sequence are acknowledged, and checkpoints that end there are applied. */
  get applied(): number {
    return this.#applied;
  }

  /**
   * The replication lag: bytes of the chunks from `applied` on, the most that the receiver must
   * buffer.
   */
  get lagBytes(): number {
    return this.#lagBytes;
  }

  /** The number of pages that the initial sync has covered. */
  get filledPages(): number {
    return this.#filledPages;
  }

  /** Advances the initial sync by one step. Returns undefined if it covered only zero pages. */
  fill(memory: Uint8Array): OutgoingChunk | undefined {
    const end = Math.min(memory.length / pageBytes, this.#filledPages + stepPages);
    const pages: number[] = [];
    for (; this.#filledPages < end && pages.length < chunkPages; this.#filledPages++) {
      if (!isZero(memory, this.#filledPages)) pages.push(this.#filledPages);
    }
    if (pages.length === 0) return undefined;
    return copyPages(memory, this.#add(this.#barrier, 0, 0, pages, pages.length * pageBytes));
  }

  /** Copies a checkpoint. Even an empty one has a chunk. */
  checkpoint(
    number: number,
    memory: Uint8Array,
    pages: readonly number[],
    attachment: Uint8Array = new Uint8Array(0),
  ): OutgoingChunk[] {
    const after = this.#sequence;
    const count =
      Math.ceil(pages.length / chunkPages) + Math.ceil(attachment.length / payloadBytes) || 1;
    const chunks: OutgoingChunk[] = [];
    for (let at = 0; at < pages.length; at += chunkPages) {
      const some = pages.slice(at, at + chunkPages);
      chunks.push(
        copyPages(memory, this.#add(after, count, number, some, some.length * pageBytes)),
      );
    }
    for (let at = 0; chunks.length < count; at += payloadBytes) {
      const piece = attachment.subarray(at, at + payloadBytes);
      const chunk = this.#add(after, count, number, [], piece.length);
      chunk.buffer.set(piece, headBytes);
      chunks.push(chunk);
    }
    this.#barrier = this.#sequence;
    return chunks;
  }

  /**
   * Returns a chunk's message, the same on each call. Pack chunks in sequence order the first time.
   * @param compress true if the network is slower than compression.
   */
  pack(chunk: OutgoingChunk, compress: boolean): Uint8Array {
    if (chunk.packed !== undefined) return chunk.packed;
    const payload = chunk.buffer.subarray(headBytes);
    for (const [at, page] of chunk.pages.entries()) {
      if (!compress) this.#cache.forget(page);
      else if (this.#cache.exchange(page, pageWords(payload, at))) chunk.deltas |= 1 << at;
    }
    const length = compress ? this.#shrink(payload, chunk.deltas !== 0) : chunk.length;
    writeChunkHead(chunk.buffer, chunk);
    this.sent.pageBytes += chunk.length;
    this.sent.wireBytes += headBytes + length;
    return chunk.packed = chunk.buffer.subarray(0, headBytes + length);
  }

  /**
   * Acknowledges a chunk. Call it once per chunk.
   * @param isFree false if another path may still be reading its bytes.
   */
  acknowledge(chunk: OutgoingChunk, isFree: boolean): void {
    chunk.acknowledged = true;
    if (isFree && chunk.length > payloadBytes / 2 && this.#buffers.length < maxPooledBuffers) {
      this.#buffers.push(new Uint8Array(chunk.buffer.buffer));
    }
    for (let oldest; (oldest = this.#chunks.get(this.#applied))?.acknowledged;) {
      this.#chunks.delete(this.#applied++);
      this.#lagBytes -= oldest.buffer.length;
    }
  }

  /** The pages of all chunks that are not acknowledged. */
  unacknowledged(): number[] {
    return [...this.#chunks.values()].flatMap((it) => it.acknowledged ? [] : it.pages);
  }

  #add(after: number, count: number, checkpoint: number, pages: number[], length: number) {
    const room = length > payloadBytes / 2
      ? this.#buffers.pop() ?? new Uint8Array(headBytes + payloadBytes)
      : new Uint8Array(headBytes + length);
    const chunk: OutgoingChunk = {
      sequence: this.#sequence++,
      after,
      count,
      checkpoint,
      pages,
      deltas: 0,
      length,
      buffer: room.subarray(0, headBytes + length),
      packed: undefined,
      acknowledged: false,
    };
    this.#chunks.set(chunk.sequence, chunk);
    this.#lagBytes += chunk.buffer.length;
    return chunk;
  }

  /**
   * Compresses in place if that saves 10 %. Otherwise backs off exponentially for chunks without
   * deltas.
   */
  #shrink(payload: Uint8Array, hasDeltas: boolean): number {
    if (payload.length < pageBytes || !hasDeltas && this.#uncompressedLeft-- > 0) {
      return payload.length;
    }
    const smaller = this.#compression.compress(payload);
    const pays = smaller.length < payload.length * 0.9;
    this.#uncompressedLeft = this.#compressionBackoff = pays
      ? 0
      : Math.min(maxCompressionBackoff, 2 * this.#compressionBackoff + 1);
    if (!pays) return payload.length;
    payload.set(smaller);
    return smaller.length;
  }
}

/**
 * A direct-mapped cache of pages, as the receiver will have them after applying all packed chunks.
 */
class DeltaCache {
  /** The page in each slot, or -1. */
  readonly #pages: Float64Array;
  /** Allocated lazily and in blocks, since a buffer per page would burden the garbage collector. */
  readonly #blocks: Uint8Array[] = [];

  constructor(size: number) {
    this.#pages = new Float64Array(size).fill(-1);
  }

  forget(page: number): void {
    const slot = page % this.#pages.length;
    if (this.#pages[slot] === page) this.#pages[slot] = -1;
  }

  /**
   * Caches a page. If it resembles its cached version, replaces `words` with their XOR and returns
   * true.
   */
  exchange(page: number, words: Int32Array): boolean {
    const slot = page % this.#pages.length;
    const block = this.#blocks[Math.floor(slot / blockPages)] ??= new Uint8Array(
      blockPages * pageBytes,
    );
    const known = pageWords(block, slot % blockPages);
    if (this.#pages[slot] !== page || !resembles(known, words)) {
      this.#pages[slot] = page;
      known.set(words);
      return false;
    }
    for (let at = 0; at < words.length; at++) {
      const word = words[at]!;
      words[at] = word ^ known[at]!;
      known[at] = word;
    }
    return true;
  }
}

/** False if sampling shows that a page was completely rewritten, so that its XOR would be noise. */
function resembles(before: Int32Array, now: Int32Array): boolean {
  // A prime, so that the samples are not all the same field of an array of records.
  for (let at = 0; at < now.length; at += 61) {
    if ((before[at]! ^ now[at]!) >>> 16 === 0) return true;
  }
  return false;
}

/** Copies a chunk's pages into its buffer, with one copy for each run of adjacent pages. */
function copyPages(memory: Uint8Array, chunk: OutgoingChunk): OutgoingChunk {
  const { pages, buffer } = chunk;
  for (let at = 0, end = 1; at < pages.length; at = end++) {
    while (end < pages.length && pages[end] === pages[end - 1]! + 1) end++;
    const run = memory.subarray(pages[at]! * pageBytes, (pages[end - 1]! + 1) * pageBytes);
    buffer.set(run, headBytes + at * pageBytes);
  }
  return chunk;
}

function isZero(memory: Uint8Array, page: number): boolean {
  if (memory[page * pageBytes] !== 0) return false;
  const words = pageWords(memory, page);
  for (let at = 0; at < words.length; at += 4) {
    if ((words[at]! | words[at + 1]! | words[at + 2]! | words[at + 3]!) !== 0) return false;
  }
  return true;
}
