/** All sessions of a type as one object, for programs and plugins. */
import type { SessionBulk } from "../contracts/session_bulk.ts";
import type { SessionHistory } from "../contracts/session_history.ts";
import type { Sessions } from "../contracts/session_provider.ts";
import type {
  IndexQuery,
  SessionCollection,
  SessionDefinition,
  SessionsOf,
} from "../contracts/sessions.ts";
import { invalidOption } from "./options.ts";
import { partitionProblem } from "./session_call.ts";

/** @param plugin is called for each use, because a reload replaces a program's plugin. */
export function sessionsOf<D extends SessionDefinition>(
  plugin: () => Sessions,
  definition: D,
): SessionsOf<D> {
  const current = (partition?: string): SessionCollection =>
    plugin().collection(definition, partition);
  const sessionsIn = (partition?: string): ReturnType<SessionsOf<D>["partition"]> => ({
    list: (options = {}) => current(partition).list(options) as never,
    count: async (options) => await current(partition).count(options),
    index: (name, conditions) =>
      indexQuery(plugin, definition, name, conditions, partition) as never,
  });
  const bulk = (): Promise<SessionBulk> => plugin().bulkOf(definition);
  return {
    ...sessionsIn(),
    updateMany: async (selection, update, options) =>
      await (await bulk()).updateMany(selection as never, update as never, options),
    deleteMany: async (selection, options) =>
      await (await bulk()).deleteMany(selection as never, options),
    importMany: async (all, options) => await (await bulk()).importMany(all, options),
    ...sessionHistory(plugin, definition),
    bytes: async (options) => await current().bytes(options),
    partition(name) {
      checkPartition(definition, name);
      return sessionsIn(name);
    },
  };
}

function sessionHistory<State>(
  plugin: () => Sessions,
  definition: SessionDefinition,
): SessionHistory<State> {
  const current = (): Promise<SessionHistory<State>> =>
    plugin().historyOf(definition) as Promise<
      SessionHistory<State>
    >;
  return {
    async *history(key, options) {
      yield* (await current()).history(key, options);
    },
    undo: async (id, options) => await (await current()).undo(id, options),
    revert: async (key, position, options) =>
      await (await current()).revert(key, position, options),
  };
}

function checkPartition(definition: SessionDefinition, name: unknown): void {
  if (!definition.session.partitioned) {
    throw invalidOption("partition", `${definition.name} is not defined with partitioned: true`);
  }
  const problem = partitionProblem(name);
  if (problem !== undefined) throw invalidOption("partition", problem);
}

function indexQuery(
  plugin: () => Sessions,
  definition: SessionDefinition,
  name: string,
  conditions: object,
  partition: string | undefined,
): IndexQuery {
  const fixed = { ...conditions };
  const create = (it: Sessions): IndexQuery => it.query(definition, name, fixed, partition);
  let asked = plugin();
  let query = create(asked);
  const current = (): IndexQuery => {
    if (plugin() === asked) return query;
    asked = plugin();
    query = create(asked);
    return query;
  };
  return {
    page: async (options?: object) => await current().page(options) as never,
    first: async (options?: object) => await current().first(options) as never,
    list: (options?: object) => current().list(options) as never,
    [Symbol.asyncIterator]: () => current().list(),
    count: async (options) => await current().count(options),
    watch: (options?: object) => current().watch(options) as never,
  };
}
