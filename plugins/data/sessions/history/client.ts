/** Implements the history API of programs: `history`, `undo`, `revert` and `follow`. */
import {
  type ChangeHandler,
  type HistoryEntry,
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
import { decodeState } from "../../../shared/encoding/stored_state.ts";
import { entryOf, listedState } from "../requests/listing.ts";
import { inVersion } from "../requests/state_conversion.ts";
import type { SessionShards, VersionedState } from "../requests/states.ts";
import { Follower } from "./follower.ts";
import { shardOfValidKey, undoSome } from "./operations.ts";
import type { HistoryShards, RecordedChange } from "./requests.ts";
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

/** A decoded state, with its version if that is still an older one. */
interface ReadState {
  readonly state: unknown;
  readonly unconverted?: number;
}

/**
 * Returns an entry with migrated states. If `migrate` fails, the entry has the stored state
 * instead.
 */
async function historyEntryOf(
  hosts: SessionShards,
  definition: SessionDefinition,
  change: RecordedChange,
): Promise<HistoryEntry<unknown>> {
  const { key, position, time, cause } = change;
  const before = await readState(hosts, definition, key, change.before);
  const after = await readState(hosts, definition, key, change.after);
  const entry = { position, time: new Date(time), cause, before: before.state, after: after.state };
  if (before.unconverted === undefined && after.unconverted === undefined) return entry;
  return { ...entry, unconverted: { before: before.unconverted, after: after.unconverted } };
}

async function readState(
  hosts: SessionShards,
  definition: SessionDefinition,
  key: string,
  stored: VersionedState | undefined,
): Promise<ReadState> {
  if (stored === undefined) return { state: undefined };
  const listed = listedState(key, stored.stateVersion, stored.state);
  const failures: Error[] = [];
  const version = definition.session.stateVersion ?? 1;
  const [converted] = await inVersion(hosts, version, [listed], (_, it) => failures.push(it));
  if (failures.length > 0) {
    return { state: decodeState(stored.state), unconverted: stored.stateVersion };
  }
  return { state: entryOf(definition, converted).state };
}
