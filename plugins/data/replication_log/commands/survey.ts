/**
 * Tells lost copies from those whose node is merely slow, starting or down.
 *
 * Silence proves nothing. A copy is lost only if its record says so, if its node answers without
 * it, or if an operator has removed or named that node.
 */
import type { ShardRecord } from "@mycnet/protocols/replication";
import { MycnetError } from "../../../../core/mod.ts";
import type { ShardCopies } from "../../../shared/shards/copy_survey.ts";
import type { LogRecords } from "../records/records.ts";
import { type CopyOf, inquire } from "./inquiry.ts";
import { abandonShards, type OperationDependencies, readLog } from "./operations.ts";

/** See `SurveyedLog.surveyCopies`. */
export async function surveyCopies(
  dependencies: OperationDependencies,
  name: string,
  lostNodes: readonly string[],
): Promise<ShardCopies[]> {
  const { self, channel, isRemoved } = dependencies;
  const running = lostNodes.find((it) => it === self.id || channel.isLinked(it));
  if (running !== undefined) {
    throw new MycnetError("conflict", `"${running}" is named as lost, but it is running`, {
      remedy: "Nothing was changed. Leave it out: it reports what it has once it hosts the data.",
    });
  }
  const records = await readLog(dependencies, name);
  const isGone = (node: string): boolean => lostNodes.includes(node) || isRemoved(node);
  const survey = (copyOf: CopyOf): ShardCopies[] =>
    Array.from({ length: records.shards! }).flatMap((_, shard) => {
      const record = records.get(shard);
      if (record === undefined) return [];
      const holders = record.members.filter((it) => copyOf(it.node, shard) === it.copy);
      const awaited = possibleHolders(records, record)
        .filter((node) => copyOf(node, shard) === undefined && !isGone(node));
      const isLastCopy = holders.length === 1 && record.members.some((it) => isGone(it.node));
      return { shard, holders: holders.map((it) => it.node), awaited, isLastCopy };
    });
  const openQuestions = (copyOf: CopyOf) =>
    survey(copyOf).flatMap(({ shard, awaited }) => awaited.map((node) => ({ node, shard })));
  return survey(await inquire(dependencies, records, openQuestions));
}

/** See `SurveyedLog.continueFromSurvivors`. */
export async function continueFromSurvivors(
  dependencies: OperationDependencies,
  name: string,
  shards: readonly number[],
): Promise<void> {
  await abandonShards(dependencies, await readLog(dependencies, name), shards);
}

/** A record from a Raft backup may be outdated, so its shard may have moved to any host since. */
function possibleHolders(records: LogRecords, record: ShardRecord): string[] {
  const members = record.members.filter((it) => !it.lost);
  const mayHaveMoved = records.isUnconfirmed(record) || record.abandoned;
  const nodes = mayHaveMoved ? [...members, ...records.hosts] : members;
  return [...new Set(nodes.map((it) => it.node))];
}
