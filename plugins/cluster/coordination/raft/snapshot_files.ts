/**
 * Reads and writes snapshot files, which are plain or encrypted.
 *
 * Members send each other ranges of the plain bytes, so all offsets here are plain offsets. An encrypted
 * file is a sequence of records of 64 KiB of plain bytes each; only the last may be shorter. Each is
 * authenticated with the file's name and its position.
 */
import type { FilePart, Store } from "../../../../core/mod.ts";
import {
  cipherOverhead,
  isEncrypted,
  markBytes,
  type RecordCipher,
} from "../../../shared/storage/record_cipher.ts";
import { joinBytes } from "@mycnet/protocols/bytes";
import { crc32 } from "node:zlib";

const blockBytes = 64 * 1024;
const storedBlockBytes = blockBytes + cipherOverhead;

const labelOf = (name: string, block: number): string => `${name} block ${block}`;

/** The size of the header before each part of a snapshot or backup: its length and its CRC-32. */
export const frameBytes = 8;

/** Returns a part with its header. */
export function framePart(part: Uint8Array): Uint8Array<ArrayBuffer> {
  const framed = new Uint8Array(frameBytes + part.length);
  const view = new DataView(framed.buffer);
  view.setUint32(0, part.length);
  view.setUint32(4, crc32(part));
  framed.set(part, frameBytes);
  return framed;
}

/** Writes a new snapshot file. Calls must not overlap. */
export interface SnapshotWriter {
  append(bytes: Uint8Array): Promise<void>;
  /** Writes the rest, and makes the file durable. */
  finish(): Promise<void>;
}

/** The snapshot files of one store. */
export class SnapshotFiles {
  readonly #store: Store;
  readonly #cipher: RecordCipher;
  /** The form of the file that was read last. */
  #latest: { readonly name: string; readonly isEncrypted: boolean } | undefined;

  constructor(store: Store, cipher: RecordCipher) {
    this.#store = store;
    this.#cipher = cipher;
  }

  /** Starts a file that does not exist yet. */
  create(name: string): SnapshotWriter {
    const store = this.#store;
    if (!this.#cipher.encrypts) {
      return { append: (bytes) => store.append(name, bytes), finish: () => store.sync(name) };
    }
    let pending: Uint8Array = new Uint8Array();
    let written = 0;
    const flush = async (length: number) => {
      if (length === 0) return;
      const stored = this.#encode(name, written / blockBytes, pending.subarray(0, length));
      pending = pending.subarray(length);
      written += length;
      await store.append(name, stored);
    };
    return {
      append(bytes) {
        pending = joinBytes([pending, bytes]);
        return flush(pending.length - pending.length % blockBytes);
      },
      async finish() {
        await flush(pending.length);
        await store.sync(name);
      },
    };
  }

  /**
   * As much of a range as the file has; undefined if there is no such file.
   * @throws `state_key_missing`, `corrupted`.
   */
  async read(name: string, { offset, length }: FilePart): Promise<Uint8Array | undefined> {
    let form = this.#latest;
    if (form?.name !== name) {
      const head = await this.#store.read(name, { offset: 0, length: markBytes });
      if (head === undefined) return undefined;
      form = this.#latest = { name, isEncrypted: isEncrypted(head) };
    }
    if (!form.isEncrypted) return await this.#store.read(name, { offset, length });
    const first = Math.floor(offset / blockBytes);
    const stored = await this.#store.read(name, {
      offset: first * storedBlockBytes,
      length: (Math.ceil((offset + length) / blockBytes) - first) * storedBlockBytes,
    });
    const skip = offset % blockBytes;
    return stored && this.#decode(name, first, stored).subarray(skip, skip + length);
  }

  /** Replaces a file atomically, unless it has the cipher's current form and key. */
  async reencode(name: string): Promise<void> {
    const head = await this.#store.read(name, { offset: 0, length: storedBlockBytes });
    if (head === undefined || this.#cipher.isCurrent(head)) return;
    const stored = (await this.#store.read(name))!;
    const plain = isEncrypted(stored) ? this.#decode(name, 0, stored) : stored;
    this.#latest = undefined;
    await this.#store.write(name, this.#encode(name, 0, plain));
  }

  #encode(name: string, block: number, plain: Uint8Array): Uint8Array {
    const blocks: Uint8Array[] = [];
    for (let at = 0; at < plain.length; at += blockBytes) {
      blocks.push(this.#cipher.encode(labelOf(name, block++), plain.subarray(at, at + blockBytes)));
    }
    return joinBytes(blocks);
  }

  /** Stops at a block without the mark, which the caller sees as a truncated file. */
  #decode(name: string, block: number, stored: Uint8Array): Uint8Array {
    const place = this.#store.locate(name);
    const blocks: Uint8Array[] = [];
    for (let at = 0; isEncrypted(stored.subarray(at)); at += storedBlockBytes) {
      const record = stored.subarray(at, at + storedBlockBytes);
      blocks.push(this.#cipher.decode(labelOf(name, block++), record, place));
    }
    return joinBytes(blocks);
  }
}
