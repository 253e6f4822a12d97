/** Describes shards from their records, for errors, health reports and `mycnet sessions`. */
import type { ShardHost, ShardRecord } from "@mycnet/protocols/replication";
import type { CopyStatus, LogRoutes } from "../../../../core/mod.ts";
import { howToHost } from "../../../shared/shards/internal_types.ts";

/** The part of a log's records that descriptions need. */
export interface RecordView {
  readonly name: string;
  readonly hosts: readonly ShardHost[];
  get(shard: number): ShardRecord | undefined;
  isUnconfirmed(record: ShardRecord): boolean;
}

/** Returns the nodes of a shard's in-sync copies as a list. */
export function nodesOf({ members }: ShardRecord): string {
  return members.map((it) => `"${it.node}"`).join(", ");
}

/** Returns the copies that a record names. */
export function copiesOf({ members }: ShardRecord): CopyStatus[] {
  return members.map(({ node, lost }, at) => {
    if (lost) return { node, role: "lost" };
    return { node, role: at === 0 ? "primary" : "backup" };
  });
}

/**
 * Says what to do about copies that will not return. A backup comes first, since it keeps the data.
 * @param flags those of the restore. Copies that are not marked as lost need their node named.
 */
export function lossRemedy(name: string, flags = "--lost --lost-node <id>"): string {
  return `load a backup with \`mycnet restore <file> ${flags}\` (see ` +
    '"Disaster recovery" in the manual), or give up what only they had with ' +
    `\`mycnet sessions accept-loss ${name}\``;
}

/** Returns why a shard has no working primary, as far as its record tells. */
export function shardProblem(view: RecordView, shard: number): string | undefined {
  return recordProblem(view, shard) ?? verificationProblem(view.name, view.get(shard)!);
}

/** Returns why a shard's record cannot be used, if it cannot. */
export function recordProblem(view: RecordView, shard: number): string | undefined {
  const record = view.get(shard);
  if (record === undefined) return "it has not been created yet";
  if (record.abandoned) return "its loss was accepted, and no host has restarted it yet";
  if (record.unrecorded) {
    return "the restored Raft state has no record of it, so it may be newer than that backup; " +
      "load its data with `mycnet restore <file> --lost`, or start it empty with " +
      `\`mycnet sessions accept-loss ${view.name}\``;
  }
  if (record.members.every((it) => it.lost)) {
    if (record.unused && !view.isUnconfirmed(record)) {
      return "its first copy was lost before any use, and no host has created it again yet";
    }
    if (record.durability === "memory") {
      return `all its in-sync copies are gone (they were in the memory of ${nodesOf(record)}); ` +
        `run \`mycnet sessions accept-loss ${view.name}\`, or define it with ifLost: "empty" to ` +
        "start again without that command";
    }
    return `all its in-sync copies are gone or damaged (they were on ${nodesOf(record)}); ` +
      `put back the state folder, or ${lossRemedy(view.name, "--lost")}`;
  }
  if (!view.isUnconfirmed(record)) return undefined;
  const nodes = nodesOf(record);
  return `the coordination store was restored, and it waits for its copies on ${nodes}; ` +
    `if one of them is gone for good, ${lossRemedy(view.name)}`;
}

/** Describes a shard whose restarted primary has not heard another member. */
function verificationProblem(name: string, record: ShardRecord): string | undefined {
  if (!record.unverified) return undefined;
  const [primary, ...others] = record.members;
  return `"${primary.node}" has restarted, and must compare its copy with another one; start one ` +
    `of ${nodesOf({ ...record, members: others.filter((it) => !it.lost) })}, or if they are gone ` +
    `for good, ${lossRemedy(name)}`;
}

/** Describes a shard for the error of a call that it did not answer. */
export function describeShard(
  view: RecordView,
  isLoaded: boolean,
  shard: number | undefined,
): string {
  const { name } = view;
  if (!isLoaded) return `the placement of "${name}" is unknown: the Raft group has not answered`;
  const record = shard === undefined ? undefined : view.get(shard);
  if (record === undefined) {
    return view.hosts.length === 0
      ? `no node hosts "${name}"; ${howToHost(name)}`
      : `the shards of "${name}" have not been created yet`;
  }
  const problem = shardProblem(view, shard!);
  if (problem !== undefined) return `shard ${shard} of "${name}" is unavailable: ${problem}`;
  return `shard ${shard} of "${name}" has its in-sync copies on ${nodesOf(record)}, ` +
    "the primary first; `mycnet status` on those hosts says what is wrong";
}

/** Describes the first shard of a log that has no usable record, if there is one. */
export function unplaced(records: RecordView & LogRoutes): string | undefined {
  if (records.shards === undefined) return records.describe(undefined);
  for (let shard = 0; shard < records.shards; shard++) {
    const problem = recordProblem(records, shard);
    if (problem !== undefined) return `shard ${shard}: ${problem}`;
  }
}
