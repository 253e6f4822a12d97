/**
 * The on-disk format of a journal: groups of records, one for each write.
 *
 * A group starts at a 512-byte sector boundary, so writing one never touches a sector of another.
 * Its header has these big-endian fields, by offset:
 * - 0: checksum of the rest of the header (4 bytes)
 * - 4: "MYJ1" (4)
 * - 8: identity of the journal (8)
 * - 16: number of the group (8)
 * - 24: length of the records (4)
 * - 28: checksum of the records (4)
 *
 * The records follow, each prefixed with its length (4), and then zeros up to the next sector.
 * Checksums are CRC-32. The identity is random for each journal, so a record cannot be crafted to
 * look like a group.
 */
import { crc32 } from "node:zlib";
import { checkFormat, formatVersions, versionInMagic } from "../storage/formats.ts";

/** The unit that a disk writes atomically. */
export const sectorBytes = 512;
const headerBytes = 32;
/** "MYJ" and the version as a digit. */
const magic = 0x4d594a30 + formatVersions.journal;

/** A decoded group of a segment. */
export interface Group {
  /** The identity of its journal. */
  readonly identity: bigint;
  /** Its sequence number in the journal. */
  readonly number: number;
  /** The offset of the next group. */
  readonly end: number;
  /** The records, or undefined if they are damaged. */
  readonly records: readonly Uint8Array[] | undefined;
}

/** A writer keeps a buffer of this size for its next group, in bytes. */
const keptBytes = 512 * 1024;
/** It keeps a larger one, up to this size, as long as its groups fill a sixteenth of it. */
const maxKeptBytes = 4 * 1024 * 1024;

/** Encodes successive groups into a reused buffer. */
export class GroupWriter {
  #bytes = new Uint8Array(sectorBytes);
  #at = headerBytes;

  /** The size of this group's records with their length prefixes. 0 if it has none. */
  get recordBytes(): number {
    return this.#at - headerBytes;
  }

  /** The group's size on disk. */
  get length(): number {
    return toSectors(this.#at);
  }

  /** Copies a record into the group. */
  add(record: Uint8Array): this {
    const at = this.#at;
    this.#at += 4 + record.length;
    if (this.#at > this.#bytes.length) {
      const grown = new Uint8Array(Math.max(this.length, 2 * this.#bytes.length));
      grown.set(this.#bytes);
      this.#bytes = grown;
    }
    new DataView(this.#bytes.buffer).setUint32(at, record.length);
    this.#bytes.set(record, at + 4);
    return this;
  }

  /** Ends the group. Its bytes are valid until a record of the next one is added. */
  finish(identity: bigint, number: number): Uint8Array<ArrayBuffer> {
    const bytes = this.#bytes.subarray(0, this.length).fill(0, this.#at);
    const view = new DataView(bytes.buffer);
    view.setUint32(4, magic);
    view.setBigUint64(8, identity);
    view.setBigUint64(16, BigInt(number));
    view.setUint32(24, this.recordBytes);
    view.setUint32(28, crc32(bytes.subarray(headerBytes, this.#at)));
    view.setUint32(0, crc32(bytes.subarray(4, headerBytes)));
    this.#at = headerBytes;
    const allowedBytes = Math.max(keptBytes, Math.min(maxKeptBytes, 16 * bytes.length));
    if (this.#bytes.length > allowedBytes) this.#bytes = new Uint8Array(sectorBytes);
    return bytes;
  }
}

/**
 * Decodes the group at an offset, or returns undefined if none starts there. Its records are views
 * of `bytes`.
 * @param view over the same bytes.
 */
export function decodeGroup(bytes: Uint8Array, view: DataView, at: number): Group | undefined {
  if (at + headerBytes > bytes.length) return undefined;
  if (view.getUint32(at + 4) !== magic) return undefined;
  if (view.getUint32(at) !== crc32(bytes.subarray(at + 4, at + headerBytes))) return undefined;
  const begin = at + headerBytes;
  const end = begin + view.getUint32(at + 24);
  const whole = end <= bytes.length &&
    view.getUint32(at + 28) === crc32(bytes.subarray(begin, end));
  return {
    identity: view.getBigUint64(at + 8),
    number: Number(view.getBigUint64(at + 16)),
    end: toSectors(end),
    records: whole ? recordsIn(view, bytes, begin, end) : undefined,
  };
}

/** Whether the header at an offset has this release's magic. */
export function hasMagic(view: DataView, at: number): boolean {
  return view.getUint32(at + 4) === magic;
}

/** Refuses a group whose header a newer release wrote. @throws `format_too_new`. */
export function checkGroupFormat(place: string, header: Uint8Array): void {
  if (header.length >= headerBytes) {
    // If the checksum fits this release's magic, the version is a flipped bit.
    const copy = Uint8Array.from(header.subarray(0, headerBytes));
    const view = new DataView(copy.buffer);
    view.setUint32(4, magic);
    if (view.getUint32(0) === crc32(copy.subarray(4))) return;
  }
  checkFormat("journal", place, versionInMagic("MYJ", header.subarray(4)));
}

function recordsIn(view: DataView, bytes: Uint8Array, begin: number, end: number): Uint8Array[] {
  const records: Uint8Array[] = [];
  for (let at = begin; at < end;) {
    const next = at + 4 + view.getUint32(at);
    records.push(bytes.subarray(at + 4, next));
    at = next;
  }
  return records;
}

function toSectors(bytes: number): number {
  return Math.ceil(bytes / sectorBytes) * sectorBytes;
}
