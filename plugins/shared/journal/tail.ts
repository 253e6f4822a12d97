/**
 * Tells damage at the end of a journal from a write that a crash cut off.
 *
 * A segment is reserved as zeros before it is written, and a sector is written whole or not at all. So
 * a torn write has a sector of zeros, and leaves the file's length alone. A last group that is invalid
 * in any other way was damaged after it was written. The reverse does not hold: a lost sector, or
 * damage to a group that contains a sector of zeros, looks like a torn write.
 */
import { Buffer } from "node:buffer";
import { decodeGroup, hasMagic, sectorBytes } from "./group.ts";

/** Stores whose reserved files grow by appends. There, a short file is no sign of damage. */
export const appendingStores: WeakSet<object> = new WeakSet();

const zeroSector = new Uint8Array(sectorBytes);

/** Whether all bytes are zero. */
export function isBlank(bytes: Uint8Array): boolean {
  return bytes.length === 0 ||
    bytes[0] === 0 && Buffer.compare(bytes.subarray(1), bytes.subarray(0, -1)) === 0;
}

/** Where a journal's next group belongs. */
export interface Tail {
  /** The offset in the segment. */
  readonly at: number;
  /** The journal's identity; undefined if it has no valid group. */
  readonly identity: bigint | undefined;
  /** The number of that group. */
  readonly next: number | undefined;
}

/** Whether a segment has a group at the journal's end that no torn write explains. */
export function isTailDamaged(bytes: Uint8Array, { at, identity, next }: Tail): boolean {
  if (at + sectorBytes > bytes.length) return false;
  const view = new DataView(bytes.buffer, bytes.byteOffset, bytes.length);
  const group = decodeGroup(bytes, view, at);
  if (group === undefined) {
    // An earlier torn write may have left other bytes here. Only the first write leaves none.
    if (identity === undefined) return !isBlank(bytes.subarray(at, at + sectorBytes));
    return hasMagic(view, at) || view.getBigUint64(at + 8) === identity;
  }
  if (next !== undefined && (group.identity !== identity || group.number !== next)) return false;
  if (group.end > bytes.length) return true;
  for (let sector = at + sectorBytes; sector < group.end; sector += sectorBytes) {
    if (Buffer.compare(bytes.subarray(sector, sector + sectorBytes), zeroSector) === 0) {
      return false;
    }
  }
  return true;
}

/** Encodes the length of a segment as a record. It starts with a zero, unlike an encrypted one. */
export function encodeSegmentLength(bytes: number): Uint8Array {
  const record = new Uint8Array(8);
  new DataView(record.buffer).setBigUint64(0, BigInt(bytes));
  return record;
}

/** Decodes the result of {@linkcode encodeSegmentLength}. */
export function decodeSegmentLength(record: Uint8Array): number {
  return Number(new DataView(record.buffer, record.byteOffset, record.length).getBigUint64(0));
}
