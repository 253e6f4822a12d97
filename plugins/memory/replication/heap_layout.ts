/**
 * The layout of a region that holds a WebAssembly module's heap.
 *
 * | page | contents                                                                     |
 * | ---- | ---------------------------------------------------------------------------- |
 * | 0    | `region.bytes`, for the program's root pointers                              |
 * | 1    | the magic, the heap's size (u32), the version's length (u8), and the version |
 * |      | at byte 512, the module's fingerprint, or zeros                              |
 * | 2... | the heap                                                                     |
 *
 * The region's record has the version too, as its details, so a standby can check it without a copy.
 */
import { Buffer } from "node:buffer";
import { createHash } from "node:crypto";
import { pageBytes } from "@mycnet/protocols/pages";
import { z } from "zod";
import { type HostRegionOptions, type MemorySpec, MycnetError } from "../../../core/mod.ts";

export const headerPage = 1;
export const firstHeapPage = 2;
/** What such a region takes besides its heap. */
export const heapOffset: number = firstHeapPage * pageBytes;

const magic = "MYCNET WASM HEAP 1";
const sizeAt = 32;
const versionLengthAt = 36;
const versionAt = 37;
const maxVersionBytes = 255;
const fingerprintAt = 512;
const fingerprintBytes = 8;

const maxCompatible = 16;
const fingerprintsSchema = z.array(z.string().regex(/^[0-9a-f]{16}$/)).max(maxCompatible);

const upgradeRemedy =
  "Run the code that wrote the region. To upgrade the module, export the data with that code and " +
  "import it into a region of another name (see docs/guides/webassembly.md), or discard it with " +
  "`mycnet memory remove`.";

/** The options that say which heaps a program can run. */
export type BuildOptions = Pick<HostRegionOptions, "version" | "module" | "compatibleWith">;

/** The header of a heap. */
export interface HeapHeader {
  /** Zero until the heap's first commit. */
  readonly bytes: number;
  readonly version: Uint8Array;
  readonly fingerprint?: string | undefined;
}

/** Returns the page that holds a header. */
export function encodeHeader({ bytes, version, fingerprint = "" }: HeapHeader): Uint8Array {
  const page = Buffer.alloc(pageBytes);
  page.write(magic);
  page.writeUInt32LE(bytes, sizeAt);
  page[versionLengthAt] = version.length;
  page.set(version, versionAt);
  page.write(fingerprint, fingerprintAt, "hex");
  return page;
}

/** Returns the header of an image, or undefined if it holds no heap. */
export function headerOf(image: Uint8Array): HeapHeader | undefined {
  const page = Buffer.from(image.subarray(headerPage * pageBytes, heapOffset));
  if (page.toString("latin1", 0, magic.length) !== magic) return undefined;
  const version = new Uint8Array(page.subarray(versionAt, versionAt + page[versionLengthAt]));
  const hash = page.subarray(fingerprintAt, fingerprintAt + fingerprintBytes);
  const fingerprint = hash.some(Boolean) ? hash.toString("hex") : undefined;
  return { bytes: page.readUInt32LE(sizeAt), version, fingerprint };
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
    remedy: upgradeRemedy,
  });
}

/**
 * Returns the fingerprints of the heaps that a program can run, its own first. Empty if the region
 * holds no heap. @throws `invalid_argument`.
 */
export function fingerprintsOf(options: BuildOptions): string[] {
  const { version, module, compatibleWith = [] } = options;
  if (version === undefined && module === undefined && compatibleWith.length === 0) return [];
  if (!(module instanceof Uint8Array) || module.length === 0 || version === undefined) {
    const message = "module: expected the bytes of the module's .wasm file, and a version";
    throw new MycnetError("invalid_argument", message, {
      remedy: "Pass both, such as module: Deno.readFileSync(path). Another build would corrupt " +
        "the heap, and only the bytes tell it apart.",
    });
  }
  if (!fingerprintsSchema.safeParse(compatibleWith).success) {
    const message = `compatibleWith: expected up to ${maxCompatible} fingerprints of 16 hex digits`;
    throw new MycnetError("invalid_argument", message);
  }
  const hash = createHash("sha256").update(module).digest("hex");
  return [hash.slice(0, 2 * fingerprintBytes), ...compatibleWith];
}

/** Returns an image's fingerprint if a program with these fingerprints must not run its heap. */
export function foreignFingerprint(
  image: Uint8Array,
  accepted: readonly string[],
): string | undefined {
  if (accepted.length === 0) return undefined;
  const found = headerOf(image)?.fingerprint;
  return found === undefined || accepted.includes(found) ? undefined : found;
}

/** Returns the error for a heap that another build has written. */
export function otherBuild(name: string, found: string, [own]: readonly string[]): MycnetError {
  const message = `module: region "${name}" has the heap of the build ${found}, but this code ` +
    `has the build ${own}; nothing was changed`;
  const remedy = `${upgradeRemedy} If both builds have the same memory layout, pass ` +
    `compatibleWith: ["${found}"].`;
  return new MycnetError("invalid_argument", message, { remedy });
}

function describeVersion({ details }: MemorySpec): string {
  return details?.length ? `version "${new TextDecoder().decode(details)}"` : "no version";
}
