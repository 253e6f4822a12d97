/**
 * The layout of a region that holds a WebAssembly module's heap.
 *
 * | page | contents                                                                     |
 * | ---- | ---------------------------------------------------------------------------- |
 * | 0    | `region.bytes`, for the program's root pointers                              |
 * | 1    | the magic, the heap's size (u32), the version's length (u8), and the version |
 * | 2... | the heap                                                                     |
 *
 * The region's record has the version too, as its details, so a standby can check it without a copy.
 */
import { Buffer } from "node:buffer";
import { pageBytes } from "@mycnet/protocols/pages";
import { type MemorySpec, MycnetError } from "../../../core/mod.ts";

export const headerPage = 1;
export const firstHeapPage = 2;
/** What such a region takes besides its heap. */
export const heapOffset: number = firstHeapPage * pageBytes;

const magic = "MYCNET WASM HEAP 1";
const sizeAt = 32;
const versionLengthAt = 36;
const versionAt = 37;
const maxVersionBytes = 255;

/** The header of a heap. */
export interface HeapHeader {
  readonly bytes: number;
  readonly version: Uint8Array;
}

/** Returns the page that holds a header. */
export function encodeHeader({ bytes, version }: HeapHeader): Uint8Array {
  const page = Buffer.alloc(pageBytes);
  page.write(magic);
  page.writeUInt32LE(bytes, sizeAt);
  page[versionLengthAt] = version.length;
  page.set(version, versionAt);
  return page;
}

/** Returns the header of an image, or undefined if it holds no heap. */
export function headerOf(image: Uint8Array): HeapHeader | undefined {
  const page = Buffer.from(image.subarray(headerPage * pageBytes, heapOffset));
  if (page.toString("latin1", 0, magic.length) !== magic) return undefined;
  const version = new Uint8Array(page.subarray(versionAt, versionAt + page[versionLengthAt]));
  return { bytes: page.readUInt32LE(sizeAt), version };
}

/** Adds a heap's version and room for its header to a region. @throws `invalid_argument`. */
export function withHeap(spec: MemorySpec, version: string): MemorySpec {
  const details = new TextEncoder().encode(version);
  if (typeof version !== "string" || details.length === 0 || details.length > maxVersionBytes) {
    const message = `version: must be text of 1 to ${maxVersionBytes} bytes, such as "sqlite-3.50"`;
    throw new MycnetError("invalid_argument", message);
  }
  return { ...spec, bytes: spec.bytes + heapOffset, details };
}

/** @throws `invalid_argument` if a region has another version than the program asks for. */
export function checkVersion(wanted: MemorySpec, found: MemorySpec): void {
  if (describeVersion(wanted) === describeVersion(found)) return;
  const message = `version: region "${found.name}" has ${describeVersion(found)}, but this code ` +
    `has ${describeVersion(wanted)}; nothing was changed`;
  throw new MycnetError("invalid_argument", message, {
    remedy:
      "Run the code that wrote the region. To change the version, export the data with that " +
      "code and import it into a region of another name, or discard it with `mycnet memory remove`.",
  });
}

function describeVersion({ details }: MemorySpec): string {
  return details?.length ? `version "${new TextDecoder().decode(details)}"` : "no version";
}
