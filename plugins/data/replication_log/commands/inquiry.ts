/**
 * Asks the hosts of a log which copies they have. This node need not host the log.
 *
 * Messages between hosts are one-way and may be lost, so an _inquiry_ is repeated until its answer,
 * a _report_, has arrived.
 */
import type { Principal } from "@mycnet/protocols/identity";
import type { ShardReport } from "@mycnet/protocols/replication";
import type { Host } from "../../../../core/mod.ts";
import { generationName } from "../../../shared/shards/log_generation.ts";
import type { LogGenerations } from "../hosting/generations.ts";
import type { Channel } from "../hosts/channel.ts";
import type { LogRecords } from "../records/records.ts";

/** How often, and how far apart in ms, a host is asked before it counts as silent. */
const inquiries = { times: 10, pauseMs: 300 };

/** The dependencies of {@linkcode inquire}. */
export interface InquiryDependencies {
  readonly host: Host;
  readonly self: Principal;
  readonly channel: Channel;
  readonly hosted: ReadonlyMap<string, LogGenerations>;
  /** The listeners for incoming reports. Each running inquiry adds one. */
  readonly inquirers: Set<(log: string, node: string, report: ShardReport) => void>;
  readonly signal: AbortSignal;
}

/** Asks one node about one shard. */
export interface Question {
  readonly node: string;
  readonly shard: number;
}

/** Returns the id of a node's copy of a shard: 0 if it has none, and undefined if it is silent. */
export type CopyOf = (node: string, shard: number) => number | undefined;

/**
 * Asks until no question is open or the attempts are used up, and returns the answers.
 * @param openQuestions returns the unanswered questions, given the answers so far.
 */
export async function inquire(
  { host, self, channel, hosted, inquirers, signal }: InquiryDependencies,
  records: LogRecords,
  openQuestions: (copyOf: CopyOf) => readonly Question[],
): Promise<CopyOf> {
  const route = generationName(records.name, records.drop.generation);
  const answers = new Map<string, number>();
  const copyOf: CopyOf = (node, shard) => {
    if (node !== self.id) return answers.get(`${shard}/${node}`);
    const log = hosted.get(records.name)?.serving;
    // A copy that is still being opened looks like none.
    return log?.state === undefined ? undefined : log.replicator.shards[shard]?.copy.id;
  };
  const inquirer = (log: string, node: string, { shard, copy }: ShardReport): void => {
    if (log === records.name) answers.set(`${shard}/${node}`, copy);
  };
  inquirers.add(inquirer);
  try {
    for (let round = 0; round < inquiries.times; round++) {
      const questions = openQuestions(copyOf);
      if (questions.length === 0) break;
      for (const [node, asked] of Map.groupBy(questions, (it) => it.node)) {
        const messages = asked.map(({ shard }) => ({ kind: "inquiry", shard } as const));
        if (node !== self.id) channel.sendBatch(node, route, messages);
      }
      await host.sleep(inquiries.pauseMs, signal);
    }
  } finally {
    inquirers.delete(inquirer);
  }
  return copyOf;
}
