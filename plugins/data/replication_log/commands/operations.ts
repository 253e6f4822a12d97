/**
 * Operator commands on replication logs, from any node: listing the logs, and accepting a loss.
 *
 * A shard whose in-sync copies are all gone stays out of service, because any other copy may lack
 * acknowledged writes. Accepting the loss marks its record as `abandoned`. The host with the most
 * recent remaining copy then restarts the shard (placement/recovery.ts).
 */
import {
  type Coordination,
  type CopyStatus,
  didYouMean,
  type LogStatus,
  MycnetError,
  type ShardStatus,
} from "../../../../core/mod.ts";
import type { LogGenerations } from "../hosting/generations.ts";
import type { LogHost } from "../hosting/hosted_log.ts";
import { placementAdvice } from "../placement/advice.ts";
import { readRecords } from "../records/read.ts";
import type { LogRecords } from "../records/records.ts";
import { copiesOf, shardProblem } from "../records/status.ts";
import { type CopyOf, inquire, type InquiryDependencies, type Question } from "./inquiry.ts";

/**
 * Added to an abandoned record's version, to exceed any that a host knows from before a restore.
 */
const versionGap = 1_000_000;
const remedy = "`mycnet sessions` lists the names and their shards.";

/** The dependencies of the operations. */
export interface OperationDependencies extends InquiryDependencies {
  readonly coordination: Coordination;
  readonly isRemoved: (node: string) => boolean;
}

/** Reads the records of all logs that have shards. */
async function readLogs(dependencies: OperationDependencies): Promise<LogRecords[]> {
  return (await readRecords(dependencies)).filter((it) => it.shards !== undefined);
}

/** Reads the records of one log. @throws `not_found`. */
export async function readLog(
  dependencies: OperationDependencies,
  name: string,
): Promise<LogRecords> {
  const logs = await readLogs(dependencies);
  const records = logs.find((it) => it.name === name);
  if (records === undefined) throw noSuchLog(name, logs);
  return records;
}

/** Returns the error for a name that none of these logs has. */
export function noSuchLog(name: string, logs: readonly LogRecords[]): MycnetError {
  const hint = didYouMean(name, logs.map((it) => it.name));
  return new MycnetError("not_found", `no session type or log is named "${name}"${hint}`, {
    remedy,
  });
}

/** Lists all logs. Lag and most problems are known only for the shards that this node holds. */
export async function listLogs(dependencies: OperationDependencies): Promise<LogStatus[]> {
  const logs = await readLogs(dependencies);
  return logs.map((records) => logStatus(records, dependencies.hosted.get(records.name)));
}

function logStatus(records: LogRecords, hosted: LogGenerations | undefined): LogStatus {
  const advice = placementAdvice(records, hosted?.definition);
  const log = hosted?.serving;
  const { layout, plan } = records;
  return {
    name: records.name,
    durability: records.get(0)?.durability ?? "disk",
    ...records.partitioned && { partitioned: true },
    ...layout && { generation: layout.generation },
    ...plan &&
      { resharding: { shards: plan.shards, partitioned: plan.partitioned, node: plan.node } },
    hosts: records.hosts.map((it) => it.node).sort(),
    shards: Array.from({ length: records.shards! }, (_, shard) => shardStatus(records, shard, log)),
    ...advice.length > 0 && { advice },
  };
}

function shardStatus(records: LogRecords, shard: number, log: LogHost | undefined): ShardStatus {
  const record = records.get(shard);
  const placer = log?.placers[shard];
  const problem = shardProblem(records, shard) ?? placer?.health.problem;
  const copies = record === undefined ? [] : copiesOf(record);
  const epoch = record?.epoch ?? 0;
  const leader = placer?.shard.leader;
  // Only the present primary knows the learners and the lag of each copy.
  if (leader?.epoch !== epoch) return { shard, epoch, copies, problem };
  const { commit, log: { last } } = placer!.shard.copy;
  const lagOf = (node: string) => last - (leader.progressOf(node)?.matched ?? last);
  const learners = [...leader.followers]
    .filter(({ node }) => !copies.some((it) => it.node === node))
    .map(({ node }): CopyStatus => ({ node, role: "catching up" }));
  const all = [...copies, ...learners].map((it) => ({ ...it, lag: lagOf(it.node) }));
  return { shard, epoch, copies: all, committed: commit, problem };
}

/**
 * Abandons the shards that cannot get a primary from their members. See
 * `ReplicationLog.acceptLoss`.
 */
export async function acceptLoss(
  dependencies: OperationDependencies,
  name: string,
  onlyShard: number | undefined,
): Promise<number[]> {
  if (dependencies.self.type !== "sclerotia") {
    const message = `only a full node can accept a loss, and this is a ${dependencies.self.type}`;
    throw new MycnetError("permission_denied", message);
  }
  const records = await readLog(dependencies, name);
  if (onlyShard !== undefined && records.get(onlyShard) === undefined) {
    const message = `"${name}" has no shard ${onlyShard}; it has 0 to ${records.shards! - 1}`;
    throw new MycnetError("not_found", message, { remedy });
  }
  const candidates = onlyShard === undefined
    ? Array.from({ length: records.shards! }, (_, at) => at)
    : [onlyShard];
  const stuck = await findStuck(dependencies, records, candidates.filter((it) => records.get(it)));
  return await abandonShards(dependencies, records, stuck);
}

/**
 * Marks shards as abandoned, so that each restarts from its most recent running copy.
 * @returns the shards whose records were written.
 */
export async function abandonShards(
  dependencies: OperationDependencies,
  records: LogRecords,
  shards: readonly number[],
): Promise<number[]> {
  const written = await Promise.all(shards.map((shard) => {
    const record = records.get(shard)!;
    const version = records.versionAfter(record) + versionGap;
    const next = {
      ...record,
      version,
      restored: undefined,
      unverified: undefined,
      unrecorded: undefined,
      abandoned: true,
    };
    return records.write(shard, next, dependencies.signal);
  }));
  const abandoned = shards.filter((_, at) => written[at]);
  if (abandoned.length > 0) {
    dependencies.host.log.warn("An operator accepted the loss of shards.", {
      log: records.name,
      shards: abandoned,
    });
  }
  return abandoned;
}

/**
 * Returns the shards that cannot get a primary without an operator. That is the case if:
 * - no member answers that it has its copy;
 * - only a restarted primary does, which needs a second copy to verify its log; or
 * - the coordination store was restored, and not all members have their copies.
 */
async function findStuck(
  dependencies: OperationDependencies,
  records: LogRecords,
  shards: readonly number[],
): Promise<number[]> {
  const isStuck = (shard: number, copyOf: CopyOf): boolean => {
    const record = records.get(shard)!;
    const present = record.members.filter((it) => copyOf(it.node, shard) === it.copy);
    const expected = record.members.filter((it) => !it.lost);
    if (present.length === 0) return true;
    const isPrimaryAlone = present.length === 1 && present[0] === record.members[0];
    if (record.unverified && isPrimaryAlone) return true;
    return records.isUnconfirmed(record) && present.length < expected.length;
  };
  // `copyOf` has the answers so far. The members of a shard that still looks stuck are asked,
  // unless its record already marks them all as lost.
  const openQuestions = (copyOf: CopyOf): Question[] =>
    shards.filter((it) => isStuck(it, copyOf) && !records.isLost(it))
      .flatMap((shard) => records.get(shard)!.members.map(({ node }) => ({ node, shard })));
  const copyOf = await inquire(dependencies, records, openQuestions);
  return shards.filter((it) => isStuck(it, copyOf));
}
