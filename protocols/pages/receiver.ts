/**
 * The receiving end of memory replication.
 *
 * Chunks arrive over several paths, so they may be reordered or duplicated. Each is validated and
 * decompressed on arrival, and buffered until its checkpoint is complete and all earlier ones are
 * applied. The checkpoint is then written in one synchronous call that cannot fail, so the memory
 * is never observed between two checkpoints. Chunks of the initial sync wait only for the preceding
 * checkpoint, and usually go straight from the link into the memory.
 *
 * The buffer is bounded by what a sender that respects `pageLimits` can have in flight.
 */
import {
  type ChunkHead,
  pageBytes,
  type PageCompression,
  pageLimits,
  pageWords,
  readChunkHead,
} from "./chunk.ts";

const { headBytes, payloadBytes } = pageLimits;
/** The maximum number of full-size buffers pooled for reuse. */
const maxPooledBuffers = 256;

/** The memory cost of buffering a chunk: its buffer plus object overhead. */
const costOf = ({ length }: ChunkHead) => 512 + (length > payloadBytes / 2 ? payloadBytes : length);

interface EarlyChunk {
  readonly head: ChunkHead;
  /** Undefined if the chunk is already written and only fills its position in the sequence. */
  readonly payload: Uint8Array | undefined;
}

/** Applies checkpoints to a memory, atomically and in order. */
export class PageReceiver {
  /** The limit of {@linkcode excessBytes}: the largest attachment plus the maximum lag. */
  static readonly maxExcessBytes: number = 1.01 *
    (pageLimits.attachmentBytes + pageLimits.lagBytes);
  readonly #currentMemory: () => Uint8Array;
  readonly #compression: PageCompression;
  readonly #applied: (checkpoint: number, attachment: Uint8Array) => void;
  readonly #held = new Map<number, EarlyChunk>();
  readonly #buffers: Uint8Array[] = [];
  /** All chunks below this sequence number are applied. */
  #next = 0;
  /** All chunks below this sequence number have arrived. */
  #complete = 0;
  #heldBytes = 0;

  /**
   * Creates a receiver.
   * @param applied called after each checkpoint is applied.
   * @param memory the target, or a function that returns it if it can grow.
   */
  constructor(
    memory: Uint8Array | (() => Uint8Array),
    compression: PageCompression,
    applied: (checkpoint: number, attachment: Uint8Array) => void,
  ) {
    this.#currentMemory = typeof memory === "function" ? memory : () => memory;
    this.#compression = compression;
    this.#applied = applied;
  }

  get #memory(): Uint8Array {
    return this.#currentMemory();
  }

  /** Bytes buffered beyond one checkpoint of the whole memory. */
  get excessBytes(): number {
    return Math.max(0, this.#heldBytes - Math.ceil(1.01 * this.#memory.length));
  }

  /**
   * Handles a chunk, which can then be acknowledged. Its bytes are not retained.
   * @throws for an invalid chunk. The memory still matches a checkpoint; stop replicating.
   */
  handleChunk(bytes: Uint8Array): void {
    const head = readChunkHead(bytes, this.#memory.length / pageBytes);
    if (head.sequence < this.#next || this.#held.has(head.sequence)) return;
    this.#heldBytes += costOf(head);
    if (this.excessBytes > PageReceiver.maxExcessBytes) {
      throw new RangeError("the sender exceeded the window of chunks");
    }
    const body = bytes.subarray(headBytes);
    const isDue = head.count === 0 && head.after <= this.#next;
    const isPlain = body.length === head.length && head.deltas === 0;
    const payload = isDue && isPlain ? body : this.#unpack(body, head.length);
    if (isDue) this.#write(head, payload);
    this.#held.set(head.sequence, { head, payload: isDue ? undefined : payload });
    while (this.#held.has(this.#complete)) this.#complete++;
    while (this.#next < this.#complete) {
      const first = this.#held.get(this.#next)!.head;
      const end = this.#next + Math.max(1, first.count);
      if (end > this.#complete) break;
      this.#apply(first, end);
    }
  }

  /** Decompresses a payload if needed, and copies it into an aligned buffer. */
  #unpack(body: Uint8Array, length: number): Uint8Array {
    const plain = body.length === length ? body : this.#compression.decompress(body, length);
    if (plain.length !== length) throw new RangeError("a chunk's length differs from its header");
    const room = length > payloadBytes / 2
      ? this.#buffers.pop() ?? new Uint8Array(payloadBytes)
      : new Uint8Array(length);
    room.set(plain);
    return room.subarray(0, length);
  }

  #apply({ count, checkpoint }: ChunkHead, end: number): void {
    const chunks: EarlyChunk[] = [];
    for (let at = this.#next; at < end; at++) chunks.push(this.#held.get(at)!);
    if (count > 0 && chunks.some(({ head }) => head.count !== count || head.after !== this.#next)) {
      throw new RangeError("the chunks of a checkpoint contradict each other");
    }
    const attachment = count === 0 ? undefined : attachmentOf(chunks);
    const kept = Math.min(maxPooledBuffers, this.#memory.length / payloadBytes);
    for (const { head, payload } of chunks) {
      this.#held.delete(this.#next++);
      this.#heldBytes -= costOf(head);
      if (payload === undefined) continue;
      this.#write(head, payload);
      if (head.length > payloadBytes / 2 && this.#buffers.length < kept) {
        this.#buffers.push(new Uint8Array(payload.buffer));
      }
    }
    if (attachment !== undefined) this.#applied(checkpoint, attachment);
  }

  #write({ pages, deltas }: ChunkHead, payload: Uint8Array): void {
    for (let at = 0, end = 1; at < pages.length; at = end++) {
      if (deltas & 1 << at) {
        xor(pageWords(this.#memory, pages[at]!), pageWords(payload, at));
        continue;
      }
      while (deltas === 0 && end < pages.length && pages[end] === pages[end - 1]! + 1) end++;
      this.#memory.set(payload.subarray(at * pageBytes, end * pageBytes), pages[at]! * pageBytes);
    }
  }
}

function xor(words: Int32Array, delta: Int32Array): void {
  for (let at = 0; at < delta.length; at++) if (delta[at] !== 0) words[at]! ^= delta[at]!;
}

function attachmentOf(chunks: readonly EarlyChunk[]): Uint8Array {
  const pieces = chunks.filter(({ head }) => head.pages.length === 0).map((it) => it.payload!);
  const whole = new Uint8Array(pieces.reduce((sum, it) => sum + it.length, 0));
  pieces.reduce((at, piece) => (whole.set(piece, at), at + piece.length), 0);
  return whole;
}
