/**
 * Encodes the records of the shared journal. A record has one _section_ for each log that it
 * covers.
 *
 * A record consists of:
 * - the version (1 byte). A record may end here, and is then empty.
 * - the length of the index (4 bytes).
 * - the index. For each section, it has the kind (1 byte), the number of writes (4 bytes), the
 *   length of the log's name (1 byte), and that name.
 * - the writes of all sections (`encodeCopyWrites`).
 */
import { type CopyWrite, decodeCopyWrites, encodeCopyWrites } from "@mycnet/protocols/replication";
import { allocate } from "../../../../core/mod.ts";

/**
 * - `writes` follow the log's earlier ones.
 * - `summary` stands for the earlier ones, given a checkpoint of every shard.
 * - `start` discards the earlier ones.
 * - `salvage` has what was readable of a damaged journal. Only a parked file has it.
 */
const kinds = ["writes", "summary", "start", "salvage"] as const;
const indexStart = 5;
/** The offsets of the fields within a section's index entry. The name follows at `fixedBytes`. */
const countOffset = 1;
const nameLengthOffset = 5;
const fixedBytes = 6;

/** The part of a record that belongs to one log. */
export interface Section {
  readonly kind: typeof kinds[number];
  /** See `journalName`. It is ASCII. */
  readonly name: string;
  readonly writes: readonly CopyWrite[];
}

/** Encodes sections as one record. */
export function encodeSections(version: number, sections: readonly Section[]): Uint8Array {
  const writes: CopyWrite[] = [];
  let indexBytes = 0;
  for (const section of sections) {
    indexBytes += fixedBytes + section.name.length;
    for (const write of section.writes) writes.push(write);
  }
  const head = allocate(indexStart + indexBytes);
  const view = new DataView(head.buffer, head.byteOffset);
  head[0] = version;
  view.setUint32(1, indexBytes);
  let at = indexStart;
  for (const { kind, name, writes } of sections) {
    head[at] = kinds.indexOf(kind);
    view.setUint32(at + countOffset, writes.length);
    head[at + nameLengthOffset] = name.length;
    at += fixedBytes;
    for (let letter = 0; letter < name.length; letter++) head[at++] = name.charCodeAt(letter);
  }
  return encodeCopyWrites(version, writes, head);
}

/** Decodes a record whose checksum and version the caller has checked. Entries are views of it. */
export function decodeSections(record: Uint8Array): Section[] {
  if (record.length === 1) return [];
  const view = new DataView(record.buffer, record.byteOffset, record.length);
  const indexEnd = indexStart + view.getUint32(1);
  const writes = decodeCopyWrites(record.subarray(indexEnd));
  const sections: Section[] = [];
  let taken = 0;
  let at = indexStart;
  while (at < indexEnd) {
    const count = view.getUint32(at + countOffset);
    const end = at + fixedBytes + record[at + nameLengthOffset];
    const name = String.fromCharCode(...record.subarray(at + fixedBytes, end));
    sections.push({ kind: kinds[record[at]], name, writes: writes.slice(taken, taken + count) });
    taken += count;
    at = end;
  }
  return sections;
}
