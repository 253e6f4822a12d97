/** Reads the payloads of a saved region (plugins/shared/backup/region_file.ts) into an image. */
import { z } from "zod";
import { type Host, orAborted, type SavedRegion } from "../../../core/mod.ts";
import { damaged, readPayloads } from "../../shared/backup/file.ts";
import { blockBytes, regionFile } from "../../shared/backup/region_file.ts";
import { tryDecodeAs } from "../../shared/encoding/decoding.ts";

const headerSchema = z.object({
  bytes: z.int(),
  checkpoint: z.int(),
  name: z.string(),
  savedAt: z.number(),
});

/** Reads one file: first its header, then its blocks. Both throw `corrupted` for a damaged one. */
export class ImageReader implements Disposable {
  readonly #payloads: ReturnType<typeof readPayloads>;
  readonly #place: string;
  readonly #signal: AbortSignal;

  /** @param place the file's name, for errors. */
  constructor(host: Host, chunks: AsyncIterable<Uint8Array>, place: string, signal: AbortSignal) {
    this.#payloads = readPayloads(chunks, place, host, regionFile);
    this.#place = place;
    this.#signal = signal;
  }

  async readHeader(): Promise<SavedRegion> {
    const header = tryDecodeAs(headerSchema, await this.#next() ?? new Uint8Array());
    if (header === undefined) throw this.#damaged("its header is malformed");
    return header;
  }

  /** Fills a zeroed image. After an interrupted growth, the file has more zeros than fit. */
  async readBlocks(
    { bytes }: SavedRegion,
    image: Uint8Array,
    onProgress?: (done: number, total: number) => void,
  ): Promise<void> {
    for (let offset = 0; offset < bytes; offset += blockBytes) {
      const size = Math.min(blockBytes, bytes - offset);
      const block = await this.#next();
      if (block === undefined || ![0, size].includes(block.length)) {
        throw this.#damaged(`the block for offset ${offset} is malformed`);
      }
      if (block.length > 0) image.set(block.subarray(0, image.length - offset), offset);
      onProgress?.(offset + size, bytes);
    }
    if (await this.#next() !== undefined) throw this.#damaged("it has too many blocks");
  }

  [Symbol.dispose](): void {
    // Not awaited, since a stalled stream would hold up a cancellation.
    this.#payloads.return(undefined).catch(() => {});
  }

  async #next(): Promise<Uint8Array | undefined> {
    return (await orAborted(this.#payloads.next(), this.#signal)).value?.payload;
  }

  #damaged(why: string): Error {
    return damaged(regionFile, this.#place, why);
  }
}
