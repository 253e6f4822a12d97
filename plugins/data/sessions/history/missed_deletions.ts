/**
 * Carries the deletions that consumers have not handled into the shards of a resharding.
 *
 * After a resharding, a consumer of the change feed lists all sessions of the new shards. That
 * cannot show a deletion that it had not handled yet, so its copy would keep the session. So the
 * old shards pass those keys on, and the new shards deliver them to the consumer as absent.
 */
import { shardIn } from "../../../shared/shards/placement.ts";
import type { TermPart } from "../../shards/term/term_part.ts";
import { viewChange } from "./rows.ts";
import type { ShardConsumers, UnhandledDeletions } from "./shard_consumers.ts";
import type { ShardHistory } from "./shard_history.ts";

/** The search lengthens the resharding's pause, so it is limited. */
const searchLimits = { changes: 8192, bytes: 8 * 1024 * 1024 };
/** Every new shard is sent all keys, so their size is limited too. */
const maxKeyBytes = 16 * 1024;

/** Returns the hooks by which an old shard passes the keys on, and a new one takes its own. */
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

/**
 * Searches the changes after a consumer's cursor for deletions, and says if it may have missed
 * some.
 */
function unhandledDeletions(
  history: ShardHistory,
  consumers: ShardConsumers,
  name: string,
): UnhandledDeletions {
  const { position, ...known } = consumers.backlogOf(name);
  const rows = history.changesAfter(position, searchLimits.changes, searchLimits.bytes);
  const deleted = rows.map(viewChange).filter((it) => it.after === undefined).map((it) => it.key);
  const keys = [...new Set([...known.keys, ...deleted])];
  const fits = keys.reduce((sum, it) => sum + it.length, 0) <= maxKeyBytes;
  const [lastSearched = position] = rows.at(-1) ?? [];
  const isComplete = fits && lastSearched >= history.committed;
  return { name, keys: fits ? keys : [], mayKeepDeleted: known.mayKeepDeleted || !isComplete };
}
