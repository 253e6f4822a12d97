/** A WebAssembly module's own memory, attached to a region. heap_layout.ts has its place there. */
import { Buffer } from "node:buffer";
import { pageBytes } from "@mycnet/protocols/pages";
import {
  type AttachOptions,
  CallError,
  type MemorySpec,
  type ModuleMemory,
  MycnetError,
} from "../../../core/mod.ts";
import type { ScanMode } from "../written_pages.ts";
import { encodeHeader, firstHeapPage, headerOf, headerPage, heapOffset } from "./heap_layout.ts";
import type { RegionImage } from "./image.ts";
import { TrackedBytes, type TrackingSetting } from "./tracked_bytes.ts";

export const wasmPageBytes = 65_536;
/** How often a program's `grow` is called before it counts as having no effect. */
const maxGrowCalls = 65_536;
/** The part of a heap that `region.run` leaves free, so that a full one can still delete. */
const reserveShare = 1 / 8;
const zeros = new Uint8Array(pageBytes);

interface HeapSetup extends AttachOptions {
  readonly spec: MemorySpec;
  readonly image: RegionImage;
  readonly tracking: TrackingSetting;
  /** The module's fingerprint, for a heap that has none yet. */
  readonly fingerprint: string | undefined;
}

/** Keeps a module's memory and a region's image equal, also when the memory grows. */
export class ModuleHeap implements Disposable {
  /** True if the memory was filled from the image. */
  readonly isRestored: boolean;
  readonly #memory: ModuleMemory;
  readonly #setup: HeapSetup;
  /** Allocators grow a memory ahead of their need, so only its written pages must fit in this. */
  readonly #capacity: number;
  #tracked: TrackedBytes | undefined;
  #recordedBytes: number;
  #recordedFingerprint: string | undefined;
  /** The end of the highest page in use. Allocators leave freed bytes as they are, so it never falls. */
  #usedBytes = 0;
  #wasGrownDirectly = false;

  /** Fills the memory from the image, if that has a heap. @throws `invalid_argument`. */
  constructor(memory: ModuleMemory, setup: HeapSetup) {
    this.#memory = memory;
    this.#setup = setup;
    this.#capacity = setup.spec.bytes - heapOffset;
    const header = headerOf(setup.image.bytes);
    this.#recordedBytes = header?.bytes ?? 0;
    this.#recordedFingerprint = header?.fingerprint;
    this.isRestored = this.#recordedBytes > 0;
    if (!this.isRestored) return;
    this.#growTo(this.#recordedBytes);
    this.undoWrites();
    this.#noteUse(pagesBetween(0, this.#recordedBytes));
  }

  /** The part of the region that the heap has reached, from 0 to 1. */
  get usage(): number {
    return this.#usedBytes / this.#capacity;
  }

  /** Searches only the memory's end, so it is cheap. @throws `too_large` if that was written. */
  checkRoom(useReserve: boolean): void {
    const reserveBytes = Math.floor(this.#capacity * reserveShare / pageBytes) * pageBytes;
    const limit = Math.max(this.#usedBytes, this.#capacity - (useReserve ? 0 : reserveBytes));
    if (this.bytes <= limit) return;
    const tracked = this.#tracked?.bytes.length === this.bytes ? this.#tracked : undefined;
    const pages = tracked?.peekFrom(limit / pageBytes) ?? pagesBetween(limit, this.bytes);
    const bytes = new Uint8Array(this.#memory.buffer);
    if (pages.some((page) => !isZero(bytes, page))) throw this.#tooLarge(limit);
  }

  /** The memory's size. */
  get bytes(): number {
    return this.#memory.buffer.byteLength;
  }

  /** Copies the written pages to the image. @throws `too_large`, with nothing copied. */
  keepWrites(mode?: ScanMode): number {
    const written = this.#takeWritten(mode);
    const tracked = this.#tracked!;
    const pages = written.filter((page) => page * pageBytes < this.#capacity);
    if (written.slice(pages.length).some((page) => !isZero(tracked.bytes, page))) {
      this.#stopTracking(); // So that the pages are found again.
      throw this.#tooLarge(this.#capacity);
    }
    tracked.keep(pages);
    this.#noteUse(pages);
    this.#recordHeader();
    return pages.length;
  }

  /** True if an error shows that the module still uses the buffer from before it was attached. */
  isStaleBuffer(error: unknown): boolean {
    return this.#wasGrownDirectly && error instanceof TypeError &&
      error.message.includes("detached");
  }

  /** Makes the memory equal to the image. */
  undoWrites(): void {
    const written = this.#takeWritten();
    const tracked = this.#tracked!;
    tracked.undo(written);
    if (tracked.tracking.by === "kernel") tracked.takeWritten(); // Undoing has written them again.
  }

  [Symbol.dispose](): void {
    this.#stopTracking();
  }

  /** Growth detaches the buffer, and may move it, so tracking then starts again. */
  #takeWritten(mode?: ScanMode): number[] {
    if (this.#tracked?.bytes.length === this.bytes) return this.#tracked.takeWritten(mode);
    const { image, tracking } = this.#setup;
    this.#stopTracking();
    const bytes = new Uint8Array(this.#memory.buffer);
    this.#tracked = new TrackedBytes(bytes, image, firstHeapPage, tracking);
    return this.#tracked.compare();
  }

  #stopTracking(): void {
    this.#tracked?.[Symbol.dispose]();
    this.#tracked = undefined;
  }

  /** @param pages ascending. */
  #noteUse(pages: readonly number[]): void {
    const { bytes } = this.#tracked!;
    const last = pages.findLast((it) => it * pageBytes < this.#usedBytes || !isZero(bytes, it));
    if (last !== undefined) this.#usedBytes = Math.max(this.#usedBytes, (last + 1) * pageBytes);
  }

  #recordHeader(): void {
    const { image, spec } = this.#setup;
    const bytes = Math.min(this.bytes, this.#capacity);
    const fingerprint = this.#recordedFingerprint ?? this.#setup.fingerprint;
    if (bytes === this.#recordedBytes && fingerprint === this.#recordedFingerprint) return;
    image.write([0], encodeHeader({ bytes, version: spec.details!, fingerprint }), headerPage);
    this.#recordedBytes = bytes;
    this.#recordedFingerprint = fingerprint;
  }

  #growTo(bytes: number): void {
    const growDirectly = () => this.#memory.grow(Math.ceil((bytes - this.bytes) / wasmPageBytes));
    this.#wasGrownDirectly = this.#setup.grow === undefined && this.bytes < bytes;
    const { grow = growDirectly } = this.#setup;
    for (let calls = 0; this.bytes < bytes && calls < maxGrowCalls; calls++) grow();
    if (this.bytes >= bytes) return;
    const message = `grow: the memory stays at ${this.bytes} bytes, but the heap has ${bytes}`;
    throw new MycnetError("invalid_argument", message, {
      remedy: "Allocate through the module, such as with `grow: () => module._malloc(1 << 20)`.",
    });
  }

  #tooLarge(limit: number): CallError {
    const message = `the module has written beyond the ${limit} bytes that it may use of region ` +
      `"${this.#setup.spec.name}"`;
    const remedy = limit < this.#capacity
      ? "Deploy a larger `bytes`, or delete data in a `region.run` with `useReserve`."
      : "Deploy a larger `bytes`.";
    return new CallError("too_large", message, { remedy });
  }
}

function pagesBetween(start: number, end: number): number[] {
  return Array.from({ length: (end - start) / pageBytes }, (_, at) => start / pageBytes + at);
}

function isZero(bytes: Uint8Array, page: number): boolean {
  return Buffer.compare(bytes.subarray(page * pageBytes, (page + 1) * pageBytes), zeros) === 0;
}

/** True if an error has stopped a module in mid-call, which leaves its globals in any state. */
export function isTrap(error: unknown): boolean {
  // V8 gives a stack overflow no code or class of its own.
  const isStackOverflow = error instanceof RangeError && error.message.includes("call stack");
  return isStackOverflow || error instanceof WebAssembly.RuntimeError;
}

/**
 * True if an exception has passed through a module's functions, as from an import that throws. They
 * have not restored the stack pointer, so each such error takes a part of the stack for good.
 */
export function hasUnwoundModule(error: unknown): boolean {
  if (Object.prototype.toString.call(error) === "[object WebAssembly.Exception]") return true;
  return error instanceof Error && /^ +at .*(wasm:\/\/|\.wasm:)/m.test(error.stack ?? "");
}
