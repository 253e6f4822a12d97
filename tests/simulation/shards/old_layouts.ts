// Rewrites the files of a simulated machine that is down, as release 4 would have stored them.
import type { DatabaseSync } from "node:sqlite";
import { type CopyWrite, encodeCopyWrites } from "@mycnet/protocols/replication";
import type { Node } from "../../../mod.ts";
import { decodeSections } from "../../../plugins/data/replication_log/journal/sections.ts";
import { writePlainTable } from "../../../plugins/data/shards/store/legacy/fakes.ts";
import { StoredRows } from "../../../plugins/data/shards/store/stored/stored_rows.ts";
import { decodeGroup, GroupWriter } from "../../../plugins/shared/journal/group.ts";
import type { SimNode } from "../../../simulation.ts";
import { sessionsIn } from "../../harness/session_rows.ts";
import { storeOf } from "../coordination/damage.ts";

const segmentBytes = 4 * 1024 * 1024;
const ownJournalVersion = 2;

/** Yields the records of a segment or parked file of the shared journal. */
function* recordsOf(bytes: Uint8Array, isSegment: boolean): Generator<Uint8Array> {
  const view = new DataView(bytes.buffer, bytes.byteOffset, bytes.length);
  for (let at = 0; at < bytes.length;) {
    const group = decodeGroup(bytes, view, at);
    if (group?.records === undefined) return;
    // A segment's first group ends with the segment's length.
    yield* isSegment && at === 0 ? group.records.slice(0, -1) : group.records;
    at = group.end;
  }
}

/** Returns a journal of one segment, with a group for each write as far as those fit. */
function segmentOf(writes: readonly CopyWrite[]): Uint8Array {
  const groups = [];
  const perGroup = Math.ceil(writes.length / 1000);
  for (let at = 0; at < writes.length; at += perGroup) {
    const record = encodeCopyWrites(ownJournalVersion, writes.slice(at, at + perGroup));
    groups.push(new GroupWriter().add(record).finish(7n, groups.length + 1));
  }
  const length = groups.reduce((sum, it) => sum + it.length, 0);
  const segment = new Uint8Array(Math.max(segmentBytes, length));
  let end = 0;
  for (const group of groups) {
    segment.set(group, end);
    end += group.length;
  }
  return segment;
}

/** Replaces the unencrypted shared journal by one journal for each log. */
export async function splitJournal(node: SimNode<Node>): Promise<void> {
  const store = storeOf(node);
  const files = (await store.list()).filter((it) => it.startsWith("shards"));
  const segments = files.filter((it) => /^shards-\d+\.journal$/.test(it));
  const logs = new Map<string, CopyWrite[]>();
  for (const file of [...segments, ...files.filter((it) => it.endsWith(".parked"))]) {
    for (const record of recordsOf(node.disk.peek(file)!, segments.includes(file))) {
      for (const { kind, name, writes } of decodeSections(record)) {
        if (kind === "start") logs.delete(name);
        logs.getOrInsert(name, []).push(...writes);
      }
    }
  }
  for (const file of files) await store.remove(file);
  for (const [name, writes] of logs) {
    await store.write(`${name}-00000001.journal`, segmentOf(writes));
  }
}

/** Moves the rows of a `sessions.db` from its trees to the plain table of version 1. */
export function flattenTrees(file: DatabaseSync): void {
  const shards = StoredRows.allOf(sessionsIn(file)).flatMap((it) => {
    const checkpoint = it.checkpoint.read();
    if (checkpoint === undefined) return [];
    const { type, shard } = it.name;
    return { type, shard, checkpoint, rows: [...it.scan({ after: "", before: "\u{10ffff}" })] };
  });
  for (const table of ["shards", "rows", "checksums", "trees", "sstables", "blocks"]) {
    file.exec(`DROP TABLE ${table}`);
  }
  writePlainTable(file, shards);
}
