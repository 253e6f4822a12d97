/**
 * The first state of a Raft group that an operator starts in place of another.
 *
 * Running nodes and outside systems remember the numbers of the former group, so those of the new
 * one continue above them.
 */
import { encode } from "@mycnet/protocols/codec";
import { type CoordinationSnapshot, recoveredSnapshot } from "@mycnet/protocols/coordination";
import type { Host, TableWrite } from "../../../../core/mod.ts";
import { startRebuild } from "../../../shared/backup/rebuild_record.ts";
import { floorRecord, scheduleRecord } from "../../../shared/backup/records.ts";
import { tryDecode } from "../../../shared/encoding/decoding.ts";
import { bootstrapRecords, keepFormat } from "./format.ts";

type Write = TableWrite & { readonly value: Uint8Array };

/** Returns the state after a recovery from the present state, or after the restore of a backup. */
export function recoveredState(
  host: Host,
  present: CoordinationSnapshot,
  backup: CoordinationSnapshot = present,
): CoordinationSnapshot {
  const kept = keepFormat(backup, present);
  const state = recoveredSnapshot(kept, present, host.id(), host.wallTime());
  const { revision } = state;
  // The epochs of replication logs are no revisions. They follow this record.
  const writes: Write[] = [{ ...floorRecord, value: encode(revision) }];
  if (backup !== present) writes.push(startRebuild(host.wallTime()));
  writes.push(...renewSchedule(state, host.wallTime()));
  const added = writes.map((it) => ({ ...it, created: revision, revision, session: 0 }));
  const others = state.entries.filter(({ table, key }) =>
    !added.some((it) => it.table === table && it.key === key)
  );
  return { ...state, entries: [...others, ...added] };
}

/**
 * Gives the schedule of backups a new id. It would otherwise delete the earlier files, which may be
 * the only ones with the lost data.
 */
function renewSchedule({ entries }: CoordinationSnapshot, wallMs: number): Write[] {
  const { table, key } = scheduleRecord;
  const entry = entries.find((it) => it.table === table && it.key === key);
  if (entry === undefined) return [];
  const status = { ...Object(tryDecode(entry.value)), scheduledAt: wallMs };
  return [{ table, key, value: encode(status) }];
}

/** Returns the state after `mycnet coordination bootstrap`, which may follow the loss of a group. */
export function bootstrappedState(host: Host): CoordinationSnapshot {
  const empty = { group: "", recoveries: 0, sessions: [], ...bootstrapRecords() };
  // A group that was only down must not yield to an empty one, as it would to a recovered one.
  return { ...recoveredState(host, empty), recoveries: 0 };
}
