/** The methods of `Node` that host, call and list sessions. */
import {
  type ChangeHandler,
  checkSessionType,
  type FollowOptions,
  type HostSessionOptions,
  type IndexQuery,
  invalidOption,
  type KeyedClient,
  option,
  partitionProblem,
  replicationLog,
  type Serving,
  type SessionBulk,
  type SessionCollection,
  type SessionDefinition,
  type SessionHistory,
  type Sessions,
  sessions,
  type SessionsOf,
  validateStrictly,
} from "../../mod.ts";
import { checkArgument } from "../arguments.ts";
import * as rules from "../option_rules.ts";
import { programClient } from "../program_client.ts";
import { type MethodContext, requirePlugin } from "./context.ts";
import { RunningHandlers } from "../running_handlers.ts";
import { standForElection } from "./coordination.ts";

/** Implements `node.host` for a session type. */
export function hostSessionType(
  context: MethodContext,
  definition: SessionDefinition,
  handlers: unknown,
  options: HostSessionOptions,
): Serving {
  checkSessionType("node.host", definition);
  validateStrictly("node.host", options, rules.host);
  requirePlugin(context, "node.host", sessions, "sessions");
  const attach = (it: Sessions) => it.host(definition, handlers as never, options);
  const subject = `session type "${definition.name}"`;
  return context.catalog.withReadiness(context, subject, sessions, attach);
}

/** Creates the client that all keys of a type share. `node.session` binds it to one key. */
export function sessionTypeClient(
  context: MethodContext,
  definition: SessionDefinition,
): KeyedClient {
  checkSessionType("node.session", definition);
  requirePlugin(context, "node.session", replicationLog, "sessions");
  return programClient(context.program, definition, { keyed: true });
}

/** Implements `node.sessions`. */
export function sessionCollection<D extends SessionDefinition>(
  context: MethodContext,
  definition: D,
): SessionsOf<D> {
  checkSessionType("node.sessions", definition);
  context.program.relyOn(sessions, "session queries");
  // Looked up for each use, because a reload replaces the plugin.
  const current = (partition?: string): SessionCollection =>
    context.node.get(sessions).collection(definition, partition);
  const sessionsIn = (partition?: string): ReturnType<SessionsOf<D>["partition"]> => ({
    list: (options = {}) => current(partition).list(options) as never,
    count: async (options) => await current(partition).count(options),
    index: (name, conditions) =>
      indexQuery(context, definition, name, conditions, partition) as never,
  });
  const bulk = (): Promise<SessionBulk> => context.node.get(sessions).bulkOf(definition);
  return {
    ...sessionsIn(),
    updateMany: async (selection, update, options) =>
      await (await bulk()).updateMany(selection as never, update as never, options),
    deleteMany: async (selection, options) =>
      await (await bulk()).deleteMany(selection as never, options),
    importMany: async (all, options) => await (await bulk()).importMany(all, options),
    ...sessionHistory(context, definition),
    bytes: async (options) => await current().bytes(options),
    partition(name) {
      checkPartition(definition, name);
      return sessionsIn(name);
    },
  };
}

/** Implements `node.follow`. */
export function followSessions<State>(
  context: MethodContext,
  definition: SessionDefinition,
  name: string,
  handler: ChangeHandler<State>,
  options: FollowOptions,
): AsyncDisposable {
  checkSessionType("node.follow", definition);
  const hasHistory = definition.session.history !== undefined;
  checkArgument(
    hasHistory,
    "follow",
    `define ${definition.name} with a history, such as history: "7d"`,
  );
  const isName = typeof name === "string" && /^[\w.-]{1,80}$/.test(name);
  checkArgument(isName, "follow", 'the name must be 1 to 80 letters, digits, "_", "." or "-"');
  checkArgument(typeof handler === "function", "follow", "the handler must be a function");
  validateStrictly<FollowOptions>("node.follow", options, {
    onListed: option.function,
    onResumed: option.function,
    timeout: option.duration,
  });
  requirePlugin(context, "node.follow", sessions, "sessions");
  context.program.relyOn(sessions, "change feeds");
  const handlers = new RunningHandlers();
  const consumer = {
    ...options,
    ...(options.onListed && { onListed: handlers.track(options.onListed) }),
    ...(options.onResumed && { onResumed: handlers.track(options.onResumed) }),
    name,
    handler: handlers.track(handler as ChangeHandler<unknown>),
  };
  return standForElection(
    context,
    `follow/${definition.name}/${name}`,
    (leadership) => context.node.get(sessions).follow(definition, consumer, leadership),
    handlers,
  );
}

function sessionHistory<State>(
  { node }: MethodContext,
  definition: SessionDefinition,
): SessionHistory<State> {
  const current = (): Promise<SessionHistory<State>> =>
    (node.get(sessions).historyOf(definition)) as Promise<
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
  { node }: MethodContext,
  definition: SessionDefinition,
  name: string,
  conditions: object,
  partition: string | undefined,
): IndexQuery {
  const fixed = { ...conditions };
  const create = (plugin: Sessions): IndexQuery => plugin.query(definition, name, fixed, partition);
  let plugin = node.get(sessions);
  let query = create(plugin);
  const current = (): IndexQuery => {
    if (node.get(sessions) === plugin) return query;
    plugin = node.get(sessions);
    query = create(plugin);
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
