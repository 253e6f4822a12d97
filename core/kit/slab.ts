/**
 * Slab allocation for copies of small received messages.
 *
 * A link's bytes are valid only during the callback, so a message must be copied to be kept. A new
 * buffer costs 400 ns plus garbage collection, and a view of a slab costs 40 ns (Deno 2.9). When
 * many messages arrive together, the link copies ("stages") the whole chunk once, and they need no
 * further copy. In return, a kept message retains its slab of up to 64 KiB. Large messages get
 * their own buffer.
 *
 * Slabs cannot be transferred to a worker, because that would detach other messages. Transfer a
 * copy.
 */
import { markAsUntransferable } from "node:worker_threads";

const slabBytes = 8 * 1024;
const stageBytes = 64 * 1024;
/** The largest message that is allocated from a slab, in bytes. */
export const maxSlabMessageBytes = 512;

let slab = new ArrayBuffer(0);
let used = 0;
let stage = new ArrayBuffer(0);
let staged = 0;

/** Returns a copy that the caller may keep and modify. */
export function copyOf(bytes: Uint8Array): Uint8Array<ArrayBuffer> {
  // Not `slice`, which shares memory for a Buffer.
  const copy = allocate(bytes.length);
  copy.set(bytes);
  return copy;
}

/** Returns zeroed memory, from a slab if it is small. */
export function allocate(length: number): Uint8Array<ArrayBuffer> {
  // Negated, so that a value without a length does not reach the slab.
  if (!(length <= maxSlabMessageBytes && length > 0)) return new Uint8Array(length);
  if (used + length > slab.byteLength) {
    slab = new ArrayBuffer(slabBytes);
    markAsUntransferable(slab);
    used = 0;
  }
  const bytes = new Uint8Array(slab, used, length);
  used += length;
  return bytes;
}

/** Copies a received chunk of up to 64 KiB to the staging slab. See {@linkcode ownedBytes}. */
export function stagedOf(chunk: Uint8Array): Uint8Array<ArrayBuffer> {
  const { length } = chunk;
  if (staged + length > stage.byteLength) {
    stage = new ArrayBuffer(Math.max(stageBytes, length));
    markAsUntransferable(stage);
    staged = 0;
  }
  const copy = new Uint8Array(stage, staged, length);
  copy.set(chunk);
  staged += length;
  return copy;
}

/**
 * Returns a received body that the caller may keep and modify: itself if staged, or else a copy.
 */
export function ownedBytes(body: Uint8Array): Uint8Array<ArrayBuffer> {
  if (body.buffer !== stage || body.length > maxSlabMessageBytes) return copyOf(body);
  return body as Uint8Array<ArrayBuffer>;
}
