/** The methods of `Node` that host, call and list sessions. */
import { replicationLog } from "../../contracts/replication_log.ts";
import type { Serving } from "../../contracts/services.ts";
import {
  type HostSessionOptions,
  type IndexQuery,
  type SessionCollection,
  type SessionDefinition,
  type Sessions,
  sessions,
  type SessionsOf,
} from "../../contracts/sessions.ts";
import { MycnetError } from "../../kernel/errors.ts";
import { invalidOption, validateStrictly } from "../../kit/options.ts";
import { checkSessionType, type KeyedClient, partitionProblem } from "../../kit/session_call.ts";
import * as rules from "../option_rules.ts";
import { programClient } from "../program_client.ts";
import { type MethodContext, requirePlugin } from "./context.ts";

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
  requirePlugin(context, "node.session", replicationLog, "replication-log");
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
    context.node.get(sessions).collection?.(definition, partition) ?? needsBuiltIn();
  const sessionsIn = (partition?: string): ReturnType<SessionsOf<D>["partition"]> => ({
    list: (options = {}) => current(partition).list(options) as never,
    count: async (options) => await current(partition).count(options),
    index: (name, conditions) =>
      indexQuery(context, definition, name, conditions, partition) as never,
  });
  return {
    ...sessionsIn(),
    bytes: async (options) => await current().bytes(options),
    partition(name) {
      checkPartition(definition, name);
      return sessionsIn(name);
    },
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
  const create = (plugin: Sessions): IndexQuery =>
    plugin.query?.(definition, name, fixed, partition) ?? needsBuiltIn();
  let plugin = node.get(sessions);
  let query = create(plugin);
  const current = (): IndexQuery => {
    if (node.get(sessions) === plugin) return query;
    plugin = node.get(sessions);
    query = create(plugin);
    return query;
  };
  return {
    page: async (options) => await current().page(options),
    first: async (options) => await current().first(options),
    count: async (options) => await current().count(options),
    watch: (options) => current().watch(options),
  };
}

function needsBuiltIn(): never {
  throw new MycnetError("plugin_missing", "node.sessions needs the built-in sessions plugin");
}
