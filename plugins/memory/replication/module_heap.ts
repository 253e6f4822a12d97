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
const zeros = new Uint8Array(pageBytes);

interface HeapSetup extends AttachOptions {
  readonly spec: MemorySpec;
  readonly image: RegionImage;
  readonly tracking: TrackingSetting;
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
  #wasGrownDirectly = false;

  /** Fills the memory from the image, if that has a heap. @throws `invalid_argument`. */
  constructor(memory: ModuleMemory, setup: HeapSetup) {
    this.#memory = memory;
    this.#setup = setup;
    this.#capacity = setup.spec.bytes - heapOffset;
    this.#recordedBytes = headerOf(setup.image.bytes)?.bytes ?? 0;
    this.isRestored = this.#recordedBytes > 0;
    if (!this.isRestored) return;
    this.#growTo(this.#recordedBytes);
    this.undoWrites();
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
      throw this.#tooLarge();
    }
    tracked.keep(pages);
    this.#recordSize();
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

  #recordSize(): void {
    const { image, spec } = this.#setup;
    const bytes = Math.min(this.bytes, this.#capacity);
    if (bytes === this.#recordedBytes) return;
    image.write([0], encodeHeader({ bytes, version: spec.details! }), headerPage);
    this.#recordedBytes = bytes;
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

  #tooLarge(): CallError {
    const message = `the module has written beyond the ${this.#capacity} bytes of region ` +
      `"${this.#setup.spec.name}"`;
    return new CallError("too_large", message, { remedy: "Deploy a larger `bytes`." });
  }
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
