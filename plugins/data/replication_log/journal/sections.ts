/**
 * The records of the shared journal. Each has a section for some of the host's logs.
 *
 * A record is the version byte, the length of its index (4 bytes), the index, and the writes of all
 * sections (`encodeCopyWrites`). The index has a kind byte, the number of writes (4), the length of
 * the log's name (1) and that name for each section. A record of only the version byte is empty.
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
/** The bytes of a section in the index, besides its name. */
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
    view.setUint32(at + 1, writes.length);
    head[at + 5] = name.length;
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
  for (let at = indexStart; at < indexEnd;) {
    const count = view.getUint32(at + 1);
    const end = at + fixedBytes + record[at + 5];
    const name = String.fromCharCode(...record.subarray(at + fixedBytes, end));
    sections.push({ kind: kinds[record[at]], name, writes: writes.slice(taken, taken + count) });
    taken += count;
    at = end;
  }
  return sections;
}
