/**
 * The messages of a `bulk.data` exchange.
 *
 * 1. The sender sends a request whose route is the transfer's name and whose body is the head.
 * 2. The receiver sends one item with the start offset.
 * 3. The sender sends the data as items, then an empty item, an item with the trailer, and the end.
 * 4. The receiver responds with the receipt or a failure.
 *
 * From step 2 on, the receiver reports progress by accepting the exchange again.
 *
 * Data items are never empty, so an empty item always announces the trailer. The trailer precedes
 * the end, so the receiver can verify the data before committing to it. Control values are
 * MessagePack maps, and unknown keys are ignored.
 */
import { isCount } from "@mycnet/protocols/identity";
import { type BulkMetadata, MycnetError } from "../../../../core/mod.ts";
import { decode, defined, encode } from "@mycnet/protocols/codec";
import { createHash, type Hash } from "node:crypto";
import { crc32 } from "node:zlib";

/** Maximum encoded size of a transfer's metadata. */
const maxMetadataBytes = 4096;
/** The longest name, in bytes: that of a frame's route. */
export const maxNameBytes = 255;

/** The sender's first message. */
export interface Head {
  readonly total: number | undefined;
  readonly metadata: BulkMetadata;
  /** Whether both sides compute SHA-256. */
  readonly sha256: boolean;
}

/** The sender's last message. The receiver's receipt has the same form. */
export interface Trailer {
  /** Bytes sent in this exchange. */
  readonly bytes: number;
  /** The CRC-32 of those bytes. */
  readonly crc32: number;
  /** Hexadecimal. Present if the head requested it. */
  readonly sha256: string | undefined;
}

type Fields = Readonly<Record<string, unknown>>;

/** Decodes a map. Returns undefined for anything else, and never throws. */
function fieldsOf(body: Uint8Array): Fields | undefined {
  try {
    const value = decode(body);
    return typeof value === "object" && value !== null && !Array.isArray(value)
      ? value as Fields
      : undefined;
  } catch {
    return undefined;
  }
}

function isMetadata(value: unknown): value is BulkMetadata {
  return typeof value === "object" && value !== null && !Array.isArray(value) &&
    Object.values(value).every((it) => ["string", "number", "boolean"].includes(typeof it));
}

/** @throws `invalid_argument` for an invalid total, or invalid or oversized metadata. */
export function encodeHead({ total, metadata, sha256 }: Head): Uint8Array<ArrayBuffer> {
  if (total !== undefined && !isCount(total)) {
    throw new MycnetError("invalid_argument", `total: ${total} is not a number of bytes`);
  }
  if (!isMetadata(metadata)) {
    throw new MycnetError(
      "invalid_argument",
      "metadata: values must be strings, numbers or booleans",
    );
  }
  const { length } = encode(metadata);
  if (length > maxMetadataBytes) {
    throw new MycnetError(
      "invalid_argument",
      `metadata: ${length} bytes as MessagePack; at most ${maxMetadataBytes} are allowed`,
    );
  }
  return encode(defined({ total, metadata, sha256 }));
}

/** Returns undefined if the head is malformed. */
export function decodeHead(body: Uint8Array): Head | undefined {
  if (body.length > 2 * maxMetadataBytes) return undefined;
  const fields = fieldsOf(body);
  if (fields === undefined) return undefined;
  const { total, metadata = {}, sha256 = false } = fields;
  if (total !== undefined && total !== null && !isCount(total)) return undefined;
  if (!isMetadata(metadata) || typeof sha256 !== "boolean") return undefined;
  return { total: total ?? undefined, metadata, sha256 };
}

/** Encodes the offset at which the receiver wants the data to start. */
export function encodeOffset(offset: number): Uint8Array<ArrayBuffer> {
  return encode({ offset });
}

/** Returns undefined if the offset is malformed. */
export function decodeOffset(body: Uint8Array): number | undefined {
  const offset = fieldsOf(body)?.offset;
  return isCount(offset) ? offset : undefined;
}

/** Encodes a trailer or a receipt. */
export function encodeTrailer({ bytes, crc32, sha256 }: Trailer): Uint8Array<ArrayBuffer> {
  return encode(defined({ bytes, crc32, sha256 }));
}

/** Decodes a trailer or a receipt. Returns undefined if it is malformed. */
export function decodeTrailer(body: Uint8Array): Trailer | undefined {
  const { bytes, crc32, sha256 } = fieldsOf(body) ?? {};
  if (!isCount(bytes) || !isCount(crc32)) return undefined;
  return { bytes, crc32, sha256: typeof sha256 === "string" ? sha256 : undefined };
}

// The checksums that both sides compute.
//
// CRC-32 is nearly free (tens of GB/s with carry-less multiplication) and detects accidental
// corruption; TLS prevents tampering. SHA-256 identifies the content, but at about 1 GB/s it is
// slower than the socket, so it is optional.

/** A running digest. */
export class Digest {
  /** The number of bytes digested. */
  bytes = 0;
  #crc = 0;
  readonly #hash: Hash | undefined;

  /** @param sha256 Whether to compute SHA-256 as well as CRC-32. */
  constructor(sha256: boolean) {
    this.#hash = sha256 ? createHash("sha256") : undefined;
  }

  update(bytes: Uint8Array): void {
    this.bytes += bytes.length;
    this.#crc = crc32(bytes, this.#crc);
    this.#hash?.update(bytes);
  }

  /** Returns the result. The digest cannot be updated afterwards. */
  finish(): Trailer {
    return { bytes: this.bytes, crc32: this.#crc, sha256: this.#hash?.digest("hex") };
  }
}

/** Describes how two digests differ, or returns undefined if they match. */
export function difference(theirs: Trailer, ours: Trailer): string | undefined {
  if (theirs.bytes !== ours.bytes) {
    return `${theirs.bytes} bytes were sent, but ${ours.bytes} arrived`;
  }
  if (theirs.crc32 !== ours.crc32) return "CRC-32 mismatch";
  if (theirs.sha256 !== ours.sha256) return "SHA-256 mismatch";
  return undefined;
}
