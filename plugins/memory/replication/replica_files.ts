/**
 * The files of a suspended replica, in the node's store.
 *
 * `memory-<id>.0000` and its successors, joined, are a file of `mycnet memory save`. The manifest,
 * `memory-<id>.manifest`, has the same frames. It is written last and removed first.
 */
import { Buffer } from "node:buffer";
import { joinBytes } from "@mycnet/protocols/bytes";
import { defined, encode } from "@mycnet/protocols/codec";
import { z } from "zod";
import { type Host, mebibyte, type Replica, type Store, storeLimits } from "../../../core/mod.ts";
import { BackupWriter, damaged, readPayloads } from "../../shared/backup/file.ts";
import { blockBytes, regionFile } from "../../shared/backup/region_file.ts";
import { tryDecodeAs } from "../../shared/encoding/decoding.ts";
import { ImageReader } from "./image_file.ts";
import { type MemoryRecord, recordSchema } from "./records.ts";

/** How much of an image is read or written at once. */
const batchBytes = 4 * mebibyte;
const zeros = new Uint8Array(blockBytes);
const fileName = /^memory-([0-9a-f]{32})\.(\d+|manifest)$/;

const manifestSchema = z.object({
  /** The latest record that the replica knew. */
  record: recordSchema as z.ZodType<MemoryRecord>,
  /** The ids by which a record may name exactly these contents. */
  ids: z.array(z.string()),
  checkpoint: z.int(),
  /** See `Replica.suspend`. */
  length: z.int(),
  state: z.custom<Uint8Array>((it) => it instanceof Uint8Array),
});
/** The description of a suspended replica. */
export type Manifest = z.output<typeof manifestSchema>;

/** Writes, reads and removes the files of one replica. */
export class ReplicaFiles {
  readonly #host: Host;
  readonly #store: Store;
  readonly #prefix: string;

  /** Finds the files in a store, including those of an interrupted save. */
  static async list(host: Host, store: Store): Promise<ReplicaFiles[]> {
    const ids = (await store.list()).flatMap((name) => fileName.exec(name)?.[1] ?? []);
    return [...new Set(ids)].map((id) => new ReplicaFiles(host, store, id));
  }

  constructor(host: Host, store: Store, readonly id: string) {
    this.#host = host;
    this.#store = store;
    this.#prefix = `memory-${id}.`;
  }

  /** The image's files as a shell pattern, for messages. */
  get place(): string {
    return `${this.#store.locate(this.#prefix)}0*`;
  }

  /** Writes the image, and then the manifest. @throws the store's error, or the signal's reason. */
  async write(manifest: Manifest, replica: Replica, signal: AbortSignal): Promise<void> {
    let part = 0;
    let partBytes = 0;
    for (const batch of this.#batches(manifest, replica)) {
      signal.throwIfAborted();
      if (partBytes + batch.length > storeLimits.maxFileBytes) {
        await this.#store.sync(this.#partName(part));
        part++;
        partBytes = 0;
      }
      await this.#store.append(this.#partName(part), batch);
      partBytes += batch.length;
    }
    await this.#store.sync(this.#partName(part));
    await this.writeManifest(manifest);
  }

  async writeManifest(manifest: Manifest): Promise<void> {
    const writer = new BackupWriter(this.#host, regionFile);
    const bytes = encode({ ...manifest, record: defined(manifest.record) });
    const file = joinBytes([writer.start, writer.block({ bytes, sessions: 0 }), writer.end()]);
    await this.#store.write(this.#manifestName, file);
  }

  /** Returns undefined if the save was interrupted. @throws as `readPayloads`. */
  async readManifest(): Promise<Manifest | undefined> {
    const file = await this.#store.read(this.#manifestName);
    if (file === undefined) return undefined;
    const place = this.#store.locate(this.#manifestName);
    const [{ payload }] = await Array.fromAsync(
      readPayloads([file], place, this.#host, regionFile),
    );
    const manifest = tryDecodeAs(manifestSchema, payload);
    if (manifest === undefined) throw damaged(regionFile, place, "it is malformed");
    return manifest;
  }

  /** Fills a zeroed image. @throws as `readPayloads`. */
  async readImage(image: Uint8Array, signal: AbortSignal): Promise<void> {
    using reader = new ImageReader(this.#host, this.#chunks(), this.place, signal);
    await reader.readBlocks(await reader.readHeader(), image);
  }

  async remove(): Promise<void> {
    await this.#store.remove(this.#manifestName);
    for (const name of await this.#parts()) await this.#store.remove(name);
  }

  get #manifestName(): string {
    return `${this.#prefix}manifest`;
  }

  #partName(part: number): string {
    return this.#prefix + String(part).padStart(4, "0");
  }

  async #parts(): Promise<string[]> {
    const names = await this.#store.list();
    return names.filter((it) => it.startsWith(this.#prefix) && it !== this.#manifestName);
  }

  *#batches({ record, checkpoint, length }: Manifest, replica: Replica): Generator<Uint8Array> {
    const writer = new BackupWriter(this.#host, regionFile);
    const header = { name: record.name, bytes: length, checkpoint, savedAt: this.#host.wallTime() };
    const frames = [writer.start, writer.block({ bytes: encode(header), sessions: 0 })];
    for (let offset = 0; offset < length; offset += blockBytes) {
      const block = replica.bytes.subarray(offset, Math.min(length, offset + blockBytes));
      const isZero = Buffer.compare(block, zeros.subarray(0, block.length)) === 0;
      frames.push(
        writer.block({ bytes: isZero ? new Uint8Array() : block, sessions: block.length }),
      );
      if (frames.length * blockBytes >= batchBytes) yield joinBytes(frames.splice(0));
    }
    yield joinBytes([...frames, writer.end()]);
  }

  async *#chunks(): AsyncGenerator<Uint8Array> {
    for (const name of await this.#parts()) {
      for (let offset = 0;; offset += batchBytes) {
        const chunk = await this.#store.read(name, { offset, length: batchBytes });
        if (!chunk?.length) break;
        yield chunk;
      }
    }
  }
}
