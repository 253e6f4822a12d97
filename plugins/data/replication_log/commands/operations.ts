/** Operator commands on replication logs, from any node: listing them, and accepting a loss. */
import type { Principal } from "@mycnet/protocols/identity";
import type { ShardReport } from "@mycnet/protocols/replication";
import {
  type Coordination,
  type CopyStatus,
  didYouMean,
  type Host,
  type LogStatus,
  MycnetError,
  type ShardStatus,
} from "../../../../core/mod.ts";
import { generationName } from "../../../shared/shards/log_generation.ts";
import type { LogGenerations } from "../hosting/generations.ts";
import type { LogHost } from "../hosting/hosted_log.ts";
import type { Channel } from "../hosts/channel.ts";
import { placementAdvice } from "../placement/advice.ts";
import { readRecords } from "../records/read.ts";
import type { LogRecords } from "../records/records.ts";
import { copiesOf, shardProblem } from "../records/status.ts";

/** How often, and how far apart in ms, the members of a shard are asked before they count as gone. */
const inquiries = { times: 10, pauseMs: 300 };
/** Keeps an abandoned record above any that a member still knows from before a restore. */
const versionGap = 1_000_000;
const remedy = "`mycnet sessions` lists the names and their shards.";

/** The dependencies of the operations. */
export interface OperationDependencies {
  readonly host: Host;
  readonly self: Principal;
  readonly coordination: Coordination;
  readonly channel: Channel;
  readonly hosted: ReadonlyMap<string, LogGenerations>;
  /** Functions that get the reports that arrive. */
  readonly inquirers: Set<(log: string, node: string, report: ShardReport) => void>;
  readonly signal: AbortSignal;
}

/** Reads the records of all logs that have shards. */
async function readLogs(dependencies: OperationDependencies): Promise<LogRecords[]> {
  return (await readRecords(dependencies)).filter((it) => it.shards !== undefined);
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
  if (leader?.epoch !== epoch) return { shard, epoch, copies, problem };
  const { commit, log: { last } } = placer!.shard.copy;
  const lagOf = (node: string) => last - (leader.progressOf(node)?.matched ?? last);
  const learners = [...leader.followers].filter(({ node }) =>
    !copies.some((it) => it.node === node)
  )
    .map(({ node }): CopyStatus => ({ node, role: "catching up" }));
  const all = [...copies, ...learners].map((it) => ({ ...it, lag: lagOf(it.node) }));
  return { shard, epoch, copies: all, committed: commit, problem };
}

/** Abandons the shards that cannot get a primary from their members. See `ReplicationLog.acceptLoss`. */
export async function acceptLoss(
  dependencies: OperationDependencies,
  name: string,
  only: number | undefined,
): Promise<number[]> {
  if (dependencies.self.type !== "sclerotia") {
    const message = `only a full node can accept a loss, and this is a ${dependencies.self.type}`;
    throw new MycnetError("permission_denied", message);
  }
  const logs = await readLogs(dependencies);
  const records = logs.find((it) => it.name === name);
  if (records === undefined) throw noSuchLog(name, logs);
  if (only !== undefined && records.get(only) === undefined) {
    const message = `"${name}" has no shard ${only}; it has 0 to ${records.shards! - 1}`;
    throw new MycnetError("not_found", message, { remedy });
  }
  const asked = only === undefined
    ? Array.from({ length: records.shards! }, (_, at) => at)
    : [only];
  const stuck = await findStuck(dependencies, records, asked.filter((it) => records.get(it)));
  const written = await Promise.all(stuck.map((shard) => {
    const record = records.get(shard)!;
    const version = records.versionAfter(record) + versionGap;
    const next = {
      ...record,
      version,
      restored: undefined,
      unverified: undefined,
      abandoned: true,
    };
    return records.write(shard, next, dependencies.signal);
  }));
  const abandoned = stuck.filter((_, at) => written[at]);
  if (abandoned.length > 0) {
    dependencies.host.log.warn("An operator accepted the loss of shards.", {
      log: name,
      shards: abandoned,
    });
  }
  return abandoned;
}

/**
 * Returns the shards with no member that has its copy, or only an unverified primary. After a restore,
 * one member without its copy is enough.
 */
async function findStuck(
  { host, self, channel, hosted, inquirers, signal }: OperationDependencies,
  records: LogRecords,
  shards: readonly number[],
): Promise<number[]> {
  const route = generationName(records.name, records.drop.generation);
  const found = new Set<number>();
  const inquirer = (log: string, _node: string, { copy }: ShardReport) => {
    if (log === records.name) found.add(copy);
  };
  const isStuck = (shard: number) => {
    const record = records.get(shard)!;
    const present = record.members.filter((it) => found.has(it.copy)).length;
    const needed = record.members.filter((it) => !it.lost).length;
    if (record.unverified && present === 1 && found.has(record.members[0].copy)) return true;
    return present === 0 || (records.isUnconfirmed(record) && present < needed);
  };
  for (const { copy } of hosted.get(records.name)?.serving.replicator.shards ?? []) {
    found.add(copy.id);
  }
  inquirers.add(inquirer);
  try {
    for (let round = 0; round < inquiries.times; round++) {
      const open = shards.filter((it) => isStuck(it) && !records.isLost(it));
      if (open.length === 0) break;
      const questions = open.flatMap((shard) =>
        records.get(shard)!.members.map(({ node }) => ({ node, shard }))
      );
      for (const [node, asked] of Map.groupBy(questions, (it) => it.node)) {
        const messages = asked.map(({ shard }) => ({ kind: "inquiry", shard } as const));
        if (node !== self.id) channel.sendBatch(node, route, messages);
      }
      await host.sleep(inquiries.pauseMs, signal);
    }
  } finally {
    inquirers.delete(inquirer);
  }
  return shards.filter(isStuck);
}
