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

/**
 * Asks a log's hosts for their copies, so that a restore knows which shards it must replace.
 * @param lostNodes the nodes that the operator has named as gone for good.
 * @returns for each shard: the `holders`, which have their in-sync copies; the `awaited` nodes, which
 * may have one but are silent; and whether a single copy has survived the loss of a member.
 */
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
  // `copyOf` gives the id of the copy that a node has reported, or undefined while it is silent.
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

/** Gives up the missing members of these shards. Each restarts from its most recent running copy. */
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
