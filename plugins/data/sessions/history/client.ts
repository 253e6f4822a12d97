/** Implements the history API of programs: `history`, `undo`, `revert` and `follow`. */
import {
  type ChangeHandler,
  type Host,
  invalidOption,
  option,
  parseDuration,
  type RevertOptions,
  type SessionDefinition,
  type SessionHistory,
  type SessionQueryOptions,
  type Sessions,
  type UndoOptions,
  validateStrictly,
  withCallSignal,
} from "../../../../core/mod.ts";
import { runUndo } from "../../../shared/views/undo_views.ts";
import { defaultTimeoutMs } from "../../shards/requests/client.ts";
import type { OpenShards } from "../../shards/requests/type_shards.ts";
import { historyEntryOf } from "./entries.ts";
import { Follower } from "./follower.ts";
import { shardOfValidKey, undoSome } from "./operations.ts";
import type { HistoryShards } from "./requests.ts";
import { decodeChange, endPosition } from "./rows.ts";
import type { HistoryScope } from "./scope.ts";
import { checkConsumer, registerConsumer } from "./consumers.ts";

const pageChanges = 64;
const queryRules = { timeout: option.duration, signal: option.signal };
const undoRules = { ...queryRules, dryRun: option.boolean, onProgress: option.function };
const revertRules = { ...queryRules, before: option.boolean };

/** Starts the client. */
export function startHistoryClient(
  scope: HistoryScope,
  open: OpenShards<HistoryShards>,
): Pick<Sessions, "historyOf" | "follow"> {
  const follower = new Follower(scope, open);
  return {
    historyOf: (definition) => Promise.resolve(historyOf(scope.host, open, definition)),
    follow(definition, name, handler, options = {}) {
      checkConsumer(definition, name, handler, options);
      const consumer = { ...options, name, handler: handler as ChangeHandler<unknown> };
      return registerConsumer(scope, follower, definition, consumer);
    },
  };
}

function historyOf(
  host: Host,
  open: OpenShards<HistoryShards>,
  definition: SessionDefinition,
): SessionHistory {
  const shardsFor = (
    { timeout = defaultTimeoutMs, signal }: SessionQueryOptions,
  ): Promise<HistoryShards> => open(definition.name, { signal, timeoutMs: parseDuration(timeout) });
  return {
    async *history(key, options = {}) {
      validateStrictly<SessionQueryOptions>("history", options, queryRules);
      const shards = await shardsFor({ ...options, signal: withCallSignal(options.signal) });
      const shard = shardOfValidKey(shards, key);
      let below = endPosition;
      while (below > 0) {
        const page = await shards.ask(shard, "history", { key, below, limit: pageChanges });
        for (const change of page.changes.map(decodeChange)) {
          yield await historyEntryOf(shards, definition, change);
        }
        below = page.next ?? 0;
      }
    },
    async undo(target, options = {}) {
      validateStrictly<UndoOptions>("undo", options, undoRules);
      if (typeof target !== "string") throw invalidOption("undo", "the id must be a string");
      const { dryRun = false, onProgress } = options;
      const shards = await shardsFor(options);
      return await runUndo(
        target,
        (after) => undoSome(host, shards, { target, after, dryRun }),
        onProgress,
      );
    },
    async revert(key, position, options = {}) {
      validateStrictly<RevertOptions>("revert", options, revertRules);
      if (!Number.isSafeInteger(position)) {
        throw invalidOption("revert", "the position must be that of a history entry");
      }
      const shards = await shardsFor(options);
      const input = { id: host.id(), key, position, before: options.before ?? false };
      await shards.ask(shardOfValidKey(shards, key), "revert", input);
    },
  };
}
