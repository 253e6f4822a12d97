/** Bytes that a program writes to, and that stand for a part of a region's image. */
import { pageBytes } from "@mycnet/protocols/pages";
import { type Region, textOf } from "../../../core/mod.ts";
import { changedPages, type ScanMode, WrittenPages } from "../written_pages.ts";
import type { RegionImage } from "./image.ts";

/** The setting `plugins.replication.tracking`. */
export type TrackingSetting = "auto" | "comparison";

/** Finds the pages that were written, and copies them to the image or back. */
export class TrackedBytes implements Disposable {
  readonly bytes: Uint8Array;
  readonly tracking: Region["tracking"] = { by: "kernel" };
  readonly #image: RegionImage;
  readonly #firstPage: number;
  readonly #written: WrittenPages | undefined;

  /** @param firstPage where the bytes start in the image. */
  constructor(bytes: Uint8Array, image: RegionImage, firstPage: number, setting: TrackingSetting) {
    this.bytes = bytes;
    this.#image = image;
    this.#firstPage = firstPage;
    try {
      if (setting !== "auto") throw new Error('plugins.replication.tracking: "auto"');
      this.#written = WrittenPages.of(bytes);
    } catch (error) {
      this.tracking = { by: "comparison", missing: textOf(error) };
    }
  }

  /** Returns the written pages. Keep or undo them, because the kernel reports them only once. */
  takeWritten(mode?: ScanMode): number[] {
    return this.#written?.take(mode) ?? this.compare();
  }

  /** Returns the written pages from one on, and leaves them to be taken. Undefined without the kernel. */
  peekFrom(page: number): number[] | undefined {
    return this.#written?.take("peek", page);
  }

  /** Returns the pages that differ from the image, also from before tracking began. */
  compare(): number[] {
    return changedPages(this.bytes, this.#original);
  }

  /** Copies pages to the image. */
  keep(pages: readonly number[]): void {
    this.#image.write(pages, this.bytes, this.#firstPage);
  }

  /** Copies pages back from the image. Those beyond its end become zeros. */
  undo(pages: readonly number[]): void {
    const original = this.#original;
    for (const page of pages) {
      const at = page * pageBytes;
      if (at < original.length) this.bytes.set(original.subarray(at, at + pageBytes), at);
      else this.bytes.fill(0, at, at + pageBytes);
    }
  }

  [Symbol.dispose](): void {
    this.#written?.[Symbol.dispose]();
  }

  get #original(): Uint8Array {
    const start = this.#firstPage * pageBytes;
    return this.#image.bytes.subarray(start, start + this.bytes.length);
  }
}
