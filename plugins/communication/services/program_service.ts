/** `node.serve`: adds fencing, `requires` and readiness to any provider of `Services`. */
import {
  coordination,
  type Locks,
  type ServiceDefinition,
  services,
  type Serving,
  withFencing,
} from "../../../core/mod.ts";
import type { PluginCatalog, ServingContext } from "../../../core/node/catalog.ts";
import { checkNoAuthorizeHandler } from "../../shared/calls/misplaced_authorize.ts";
import { withReadiness } from "./when_ready.ts";
import { type AnyHandler, noMajority, QuorumGuard } from "./server/quorum_guard.ts";

/** Serves a service of the embedding program, across reloads. */
export function serveForProgram(
  context: ServingContext,
  definition: ServiceDefinition,
  handlers: object,
  { requires, ...options }: Parameters<PluginCatalog["serve"]>[3],
): Serving {
  checkNoAuthorizeHandler(definition, handlers);
  const { host, program, node } = context;
  const { name } = definition;
  return withReadiness(context, `service "${name}"`, services, (provider) => {
    const stack = new AsyncDisposableStack();
    const quorum = requires && stack.use(new QuorumGuard(host, node.get(coordination)));
    try {
      const guarded = guardedHandlers(definition, handlers, program.fences, quorum);
      const served = stack.use(provider.serve(definition, guarded as never, options));
      const isListed = () =>
        provider.list().some((it) => it.service.name === name && it.nodes.includes(node.id));
      const notReady = (): string | undefined => {
        if (quorum && !quorum.held) return noMajority;
        if (served?.notReady !== undefined) return served.notReady();
        // A provider without a probe lists a service once its check has passed.
        return !options.check || isListed() ? undefined : "its health check has not passed yet";
      };
      return Object.assign(stack, { notReady });
    } catch (error) {
      void stack.disposeAsync();
      throw error;
    }
  });
}

/** Returns handlers that refuse stale fencing tokens, and calls without a required quorum. */
function guardedHandlers(
  { methods }: ServiceDefinition,
  handlers: object,
  fences: Pick<Locks, "admit">,
  quorum: QuorumGuard | undefined,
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
