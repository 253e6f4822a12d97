/** What the copies of a log write to their journal. One journal record holds several writes. */
import { ByteReader, ByteWriter } from "../raft/bytes.ts";
import type { EntryRun } from "./entries.ts";
import { readEntries, writeEntries } from "./entry_codec.ts";

/** A change of one copy. Its entries replace all that follow `previous`. */
export interface CopyWrite extends EntryRun {
  /** The shard's number. */
  readonly shard: number;
  /** The copy's id; 0 if there is none. A new id discards all earlier entries. */
  readonly copy: number;
  /** The history that the copy belongs to. */
  readonly lineage: number;
  /** The highest epoch that the copy has accepted. */
  readonly epoch: number;
  /** A sequence number up to which the entries are committed. */
  readonly commit: number;
  /** The shard's encoded record if it changed, and otherwise empty. */
  readonly record: Uint8Array;
}

/** Returns an upper bound of a write's encoded size, in bytes. */
export function copyWriteBytes({ record, entries }: CopyWrite): number {
  let bytes = 64 + record.length;
  for (const it of entries) bytes += it.length + 12;
  return bytes;
}

/**
 * Encodes writes as one journal record, whose first byte is the format version.
 * @param prefix bytes to put before the record, which spares the caller a copy.
 */
export function encodeCopyWrites(
  version: number,
  writes: readonly CopyWrite[],
  prefix?: Uint8Array,
): Uint8Array {
  const bytes = writes.reduce((sum, it) => sum + copyWriteBytes(it), 1);
  const writer = new ByteWriter(bytes + (prefix?.length ?? 0));
  if (prefix !== undefined) writer.bytes(prefix);
  writer.byte(version);
  for (const it of writes) {
    writer.length(it.shard).number(it.copy).number(it.lineage).number(it.epoch).number(it.commit)
      .number(it.previous).number(it.previousEpoch).length(it.record.length).bytes(it.record);
    writeEntries(writer, it);
  }
  return writer.finish();
}

/** Decodes a journal record whose version the caller has checked. @throws {TypeError} */
export function decodeCopyWrites(bytes: Uint8Array): CopyWrite[] {
  const reader = new ByteReader(bytes.subarray(1));
  const writes: CopyWrite[] = [];
  while (reader.left > 0) {
    const write = {
      shard: reader.length("shard"),
      copy: reader.number("copy"),
      lineage: reader.number("lineage"),
      epoch: reader.number("epoch"),
      commit: reader.number("commit"),
      previous: reader.number("previous"),
      previousEpoch: reader.number("previousEpoch"),
      record: reader.bytes(reader.length("record"), "record"),
      epochs: [],
      entries: [],
    };
    readEntries(reader, write.epochs, write.entries);
    writes.push(write);
  }
  return writes;
}
