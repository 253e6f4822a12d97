/** What each of the application's services gets, whoever serves it: fencing and `requires`. */
import {
  coordination,
  isSessionType,
  live,
  type Locks,
  locks,
  MycnetError,
  type ReadinessProbe,
  type Scope,
  type ServeOptions,
  type ServiceDefinition,
  textOf,
  validateStrictly,
  withFencing,
} from "../../../core/mod.ts";
import * as rules from "../../../core/node/option_rules.ts";
import { fencesOf } from "../../shared/calls/fences.ts";
import { missingPlugin } from "../../shared/node/missing_plugin.ts";
import { isRuntimeService } from "./runtime_services.ts";
import { type AnyHandler, noMajority, QuorumGuard } from "./server/quorum_guard.ts";
import type { ServiceNode } from "./service_node.ts";
import { checkNoAuthorizeHandler } from "../../shared/calls/misplaced_authorize.ts";

type Registration = AsyncDisposable & ReadinessProbe;
type Serve = (
  definition: ServiceDefinition,
  handlers: object,
  options: ServeOptions,
) => Registration;

/** The dependencies of {@linkcode guardServices}. */
export const guardNeeds = { locks: live(locks), engines: live(coordination) };

type GuardScope = Pick<Scope<unknown, typeof guardNeeds>, "host" | "needs">;

/** Makes `node.serve` guard the application's services. */
export function guardServices(scope: GuardScope, node: ServiceNode): ServiceNode {
  const serve = node.serve as Serve;
  const guardedServe = (
    definition: ServiceDefinition,
    handlers: object,
    options: ServeOptions = {},
  ): Registration => {
    // A session's single owner orders its calls, and its handlers are the runtime's.
    return isRuntimeService(definition.name) || isSessionType(definition)
      ? serve(definition, handlers, options)
      : serveGuarded(scope, serve, definition, handlers, options);
  };
  return Object.assign(node, { serve: guardedServe });
}

function serveGuarded(
  { host, needs }: GuardScope,
  serve: Serve,
  definition: ServiceDefinition,
  handlers: object,
  given: ServeOptions,
): Registration {
  validateStrictly("serve", given, rules.serve);
  const { requires, ...options } = given;
  checkNoAuthorizeHandler(definition, handlers);
  const fences = fencesOf(needs.locks);
  if (requires === undefined) {
    return serve(definition, guardedHandlers(definition, handlers, fences), options);
  }
  if (requires !== "quorum") {
    const message = `requires: must be "quorum", not ${textOf(requires)}`;
    throw new MycnetError("invalid_argument", message);
  }
  const [engine] = needs.engines;
  if (engine === undefined) {
    throw missingPlugin("raft", 'requires: "quorum" needs a coordination plugin');
  }
  const quorum = new QuorumGuard(host, engine);
  try {
    const serving = serve(
      definition,
      guardedHandlers(definition, handlers, fences, quorum),
      options,
    );
    const notReady = (): string | undefined => quorum.held ? serving.notReady?.() : noMajority;
    return onDisposal({ ...serving, notReady }, async (dispose) => {
      await using _quorum = quorum;
      await dispose();
    });
  } catch (error) {
    void quorum[Symbol.asyncDispose]();
    throw error;
  }
}

/** Returns a registration whose disposal is wrapped. */
function onDisposal(
  serving: Registration,
  around: (dispose: () => PromiseLike<void>) => Promise<void>,
): Registration {
  return { ...serving, [Symbol.asyncDispose]: () => around(serving[Symbol.asyncDispose]) };
}

/** Returns handlers that refuse stale fencing tokens, and calls without a required quorum. */
function guardedHandlers(
  { methods }: ServiceDefinition,
  handlers: object,
  fences: Pick<Locks, "admit">,
  quorum?: QuorumGuard,
): Record<string, unknown> {
  const guarded: Record<string, unknown> = {};
  for (const [name, { stream }] of Object.entries(methods)) {
    const handler: unknown = Object(handlers)[name];
    guarded[name] = handler; // The provider refuses anything that is not a function.
    if (typeof handler !== "function") continue;
    const own: AnyHandler = handler.bind(handlers);
    const isStream = stream !== undefined;
    const guard = (inner: AnyHandler): AnyHandler => quorum?.guard(inner, isStream) ?? inner;
    // The check of a token may wait for the majority, so the quorum is checked before and after.
    guarded[name] = guard(withFencing(fences, guard(own), isStream));
  }
  return guarded;
}
