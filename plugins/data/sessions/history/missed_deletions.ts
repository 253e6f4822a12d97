/**
 * Carries the deletions that consumers have not handled into the shards of a resharding.
 *
 * A consumer lists the new shards, and a listing names no deleted session. So each new shard
 * delivers those keys again, which the consumer then sees as absent.
 */
import { shardIn } from "../../../shared/shards/placement.ts";
import type { TermPart } from "../../shards/term/term_part.ts";
import { viewChange } from "./rows.ts";
import type { ShardConsumers, UnhandledDeletions } from "./shard_consumers.ts";
import type { ShardHistory } from "./shard_history.ts";

/** The search is part of the resharding's pause, and every new shard gets what it finds. */
const searched = { changes: 8192, bytes: 8 * 1024 * 1024 };
const maxKeyBytes = 16 * 1024;

/** Returns the part of a term that does so. */
export function missedDeletionsPart(history: ShardHistory, consumers: ShardConsumers): TermPart {
  const { layout, primary } = history.term;
  const isOwn = (key: string): boolean =>
    shardIn(key, layout!.shards, layout!.partitioned) === primary.shard;
  return {
    leave() {
      const deletions = consumers.names.map((it) => unhandledDeletions(history, consumers, it));
      const missed = deletions.filter((it) => it.keys.length > 0 || it.mayKeepDeleted);
      return { deletions: missed.length > 0 ? missed : undefined };
    },
    inherit(left) {
      const all = left("deletions").flat() as UnhandledDeletions[];
      for (const [name, parts] of Map.groupBy(all, (it) => it.name)) {
        const keys = parts.flatMap((it) => it.keys).filter(isOwn);
        consumers.inherit({ name, keys, mayKeepDeleted: parts.some((it) => it.mayKeepDeleted) });
      }
    },
  };
}

function unhandledDeletions(
  history: ShardHistory,
  consumers: ShardConsumers,
  name: string,
): UnhandledDeletions {
  const { position, ...known } = consumers.backlogOf(name);
  const rows = history.changesAfter(position, searched.changes, searched.bytes);
  const deleted = rows.map(viewChange).filter((it) => it.after === undefined).map((it) => it.key);
  const keys = [...new Set([...known.keys, ...deleted])];
  const fits = keys.reduce((sum, it) => sum + it.length, 0) <= maxKeyBytes;
  const isComplete = fits && (rows.at(-1)?.[0] ?? position) >= history.committed;
  return { name, keys: fits ? keys : [], mayKeepDeleted: known.mayKeepDeleted || !isComplete };
}
