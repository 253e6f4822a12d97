/** The methods of `Node` that host, call and list sessions. */
import {
  type AnyTable,
  type ChangeHandler,
  checkSessionType,
  checkTable,
  type FollowOptions,
  type HostSessionOptions,
  type KeyedClient,
  replicationLog,
  type ServiceDefinition,
  type Serving,
  type SessionDefinition,
  type Sessions,
  sessions,
  type SessionsOf,
  sessionsOf,
  type TableOf,
  tableOf,
  type Transactions,
  validateStrictly,
} from "../../mod.ts";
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
  requirePlugin(context, "node.session", replicationLog, "sessions");
  return programClient(context.program, definition, { keyed: true });
}

/** Implements `node.sessions`. */
export function sessionCollection<D extends SessionDefinition>(
  context: MethodContext,
  definition: D,
): SessionsOf<D> {
  checkSessionType("node.sessions", definition);
  return sessionsOf(() => context.node.get(sessions), definition);
}

/** Implements `node.table`. */
export function tableClient<D extends AnyTable>(
  context: MethodContext,
  definition: D,
  transaction: Transactions["run"],
): TableOf<D> {
  checkTable("node.table", definition);
  const client = sessionTypeClient(context, definition);
  const plugin = (): Sessions => context.node.get(sessions);
  const clientOf = (it: ServiceDefinition) => programClient(context.program, it, { keyed: true });
  return tableOf({ host: context.host, client, clientOf, transaction, plugin }, definition);
}

/** Implements `node.follow`. */
export function followSessions<State>(
  context: MethodContext,
  definition: SessionDefinition,
  name: string,
  handler: ChangeHandler<State>,
  options: FollowOptions,
): AsyncDisposable {
  requirePlugin(context, "node.follow", sessions, "sessions");
  return context.program.with(
    sessions,
    (it) => it.follow(definition, name, handler as never, options),
  );
}
