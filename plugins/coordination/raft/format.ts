/** How the Raft group sets and enforces the cluster's format. */
import type { CoordinationSnapshot, Transaction } from "@mycnet/protocols/coordination";
import type { Peers } from "../../../core/contracts/peers.ts";
import {
  baseFormat,
  decodeFormat,
  encodeFormat,
  formatRecord,
  isOutdated,
} from "../../shared/cluster_format.ts";
import { currentRelease } from "../../shared/release.ts";
import type { Member } from "./member.ts";

type State = Member["state"];

/** The records of a new group. It starts finalized, unless the cluster already has an older node. */
export function firstRecords(peers: Peers): Pick<CoordinationSnapshot, "revision" | "entries"> {
  if (peers.list().some(({ release = currentRelease }) => release < currentRelease)) {
    return { revision: 0, entries: [] };
  }
  const entry = { ...formatRecord, value: encodeFormat(), created: 1, revision: 1, session: 0 };
  return { revision: 1, entries: [entry] };
}

function formatOf(state: State): number {
  return decodeFormat(state.get(formatRecord.table, formatRecord.key)?.value);
}

/** Whether a node is too old to be a member. Without a link, its last known release may be stale. */
export function isOutdatedNode(state: State, peers: Peers, node: string): boolean {
  return peers.link(node) !== undefined && isOutdated(peers.get(node)?.release, formatOf(state));
}

/**
 * Whether a write to the shard records comes from a release that may not host shards any more. The
 * leader may have no link to the writer, but only newer releases compare the format record.
 */
export function isOutdatedWrite(state: State, { if: compared = [] }: Transaction): boolean {
  return !compared.some(({ table }) => table === formatRecord.table) &&
    formatOf(state) > baseFormat;
}
