/**
 * Finds a leader's log at odds with entries that this member knows to be committed.
 *
 * Every leader has all entries that were committed up to its term (Leader Completeness, dissertation
 * section 3.6). That fails only if a voter has lost what it acknowledged, as when it starts from an
 * old copy of its disk. So no lag, election or compaction can cause a finding here.
 */
import { sameBytes } from "../bytes.ts";
import type { LogPosition, RaftEntry } from "./entry.ts";
import type { RaftLog } from "./log.ts";
import type { AppendRequest, SnapshotRequest } from "./messages.ts";

/**
 * Returns an index at or before which the leader's log differs from the committed entries.
 * @param committed the last committed position in `log`.
 */
export function findContradiction(
  log: RaftLog,
  committed: LogPosition,
  message: AppendRequest | SnapshotRequest,
): number | undefined {
  const isSnapshot = message.type === "snapshot_request";
  const first = isSnapshot ? message.piece.snapshot : message.previous;
  if (!canCoexist(log, committed, first)) return Math.min(first.index, committed.index);
  if (isSnapshot) return undefined;
  for (const entry of message.entries) {
    if (entry.index > committed.index) return undefined;
    if (!canCoexist(log, committed, entry) || hasOtherPayload(log, entry)) return entry.index;
  }
}

/** Whether a log with this position can have the committed entries. Its terms never decrease. */
function canCoexist(log: RaftLog, committed: LogPosition, { index, term }: LogPosition): boolean {
  if (index > committed.index) return term >= committed.term;
  if (index < log.start.index) return term <= log.start.term;
  return term === log.termAt(index);
}

/** A voter that has forgotten a term can lead it again, with other entries. */
function hasOtherPayload(log: RaftLog, { index, payload }: RaftEntry): boolean {
  if (index <= log.start.index) return false;
  const [own] = log.slice(index, 0);
  return !sameBytes(own!.payload, payload);
}
