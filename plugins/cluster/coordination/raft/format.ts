/** How the Raft group sets and enforces the cluster's format. */
import type { CoordinationSnapshot, TableEntry } from "@mycnet/protocols/coordination";
import { MycnetError, type Peers } from "../../../../core/mod.ts";
import {
  decodeFormat,
  encodeFormat,
  formatRecord,
  isOutdated,
  oldestFormat,
} from "../../../shared/node/cluster_format.ts";
import { currentRelease } from "../../../shared/node/release.ts";
import type { Member } from "./member.ts";

type State = Member["state"];

/** The state that a Raft group starts with. */
export type Records = Pick<CoordinationSnapshot, "revision" | "entries">;

/** The revision of a format record that a cluster has had from its start. */
const firstRevision = 1;

/** The records of a group that an operator bootstraps. Nodes of the previous release may be down. */
export function bootstrapRecords(): Records {
  return recordsOf(oldestFormat);
}

/** The records of a new cluster. It is finalized unless this node knows an older one. */
export function firstRecords(peers: Peers): Records {
  const hasOlderNode = peers.list().some(({ release = currentRelease }) =>
    release < currentRelease
  );
  return recordsOf(hasOlderNode ? oldestFormat : currentRelease);
}

function recordsOf(format: number): Records {
  const revision = firstRevision;
  const value = encodeFormat(format);
  return {
    revision,
    entries: [{ ...formatRecord, value, created: revision, revision, session: 0 }],
  };
}

function recordIn({ entries }: Records): TableEntry | undefined {
  return entries.find(({ table }) => table === formatRecord.table);
}

/** @throws `format_too_new` for the backup of a cluster that a later release has finalized. */
export function checkBackupFormat(backup: Records): void {
  const format = decodeFormat(recordIn(backup)?.value);
  if (format <= currentRelease) return;
  const message =
    `the backup is finalized at release ${format}, but this node runs ${currentRelease}`;
  throw new MycnetError("format_too_new", message);
}

/**
 * Keeps a restore from undoing a finalization, which the shards' journals would not follow. A new
 * cluster that only exists to take the backup was never finalized by an operator.
 */
export function keepFormat(backup: CoordinationSnapshot, present: Records): CoordinationSnapshot {
  const record = recordIn(present);
  if (record === undefined || record.revision === firstRevision) return backup;
  if (decodeFormat(record.value) <= decodeFormat(recordIn(backup)?.value)) return backup;
  const others = backup.entries.filter(({ table }) => table !== formatRecord.table);
  return { ...backup, entries: [...others, record] };
}

/** Returns the cluster's format. */
function formatOf(state: State): number {
  return decodeFormat(state.get(formatRecord.table, formatRecord.key)?.value);
}

/** Whether a node is too old to be a member. Without a link, its last known release may be stale. */
export function isOutdatedNode(state: State, peers: Peers, node: string): boolean {
  return peers.link(node) !== undefined && isOutdated(peers.get(node)?.release, formatOf(state));
}
