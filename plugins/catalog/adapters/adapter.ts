/**
 * Adapts plugins that were written for an earlier version of a contract, so that their consumers
 * see the current one. A complete provider is passed on untouched, and the defaults are loaded
 * only when a provider needs them. Discovery sources and spore exchanges are put under supervision.
 */
import {
  type AdminRoutes,
  adminRoutes,
  type ContractAdapter,
  type Discovery,
  discovery,
  type Kernel,
  type MemberStates,
  memberStates,
  type SporeExchange,
  sporeExchange,
  transport,
  withMembers,
} from "../../../core/mod.ts";
import { insecureTransports } from "../../shared/network/insecure_transports.ts";
import { superviseDiscovery } from "../../shared/node/supervised_discovery.ts";
import { superviseExchange } from "../../shared/node/supervised_exchange.ts";
import { addedMembers, type ExtendedContract, renamedMethods } from "./added_members.ts";

/** Creates the adapter for a node's kernel. */
export function contractAdapter(kernel: () => Pick<Kernel, "live">): ContractAdapter {
  return {
    async provided(id, value, scope) {
      if (id === transport.id) {
        // A transport need not know the slot: `insecure: true` in its configuration is the consent.
        const allowed = () => Object(scope.config).insecure === true;
        scope.contribute(insecureTransports, { id: scope.id, allowed });
      }
      if (!isObject(value)) return value;
      if (id === discovery.id) return superviseDiscovery(scope, value as Discovery);
      if (id === sporeExchange.id) return superviseExchange(scope, value as SporeExchange);
      if (!Object.hasOwn(addedMembers, id)) return value;
      const contract = id as ExtendedContract;
      // Before the defaults, which would otherwise hide a method that has only one of its names.
      const provider = withBothNames(value, renamedMethods[contract]);
      if (hasAll(provider, addedMembers[contract])) return provider;
      const { defaults } = await import("./defaults.ts");
      return defaults[contract](provider as never, scope, kernel());
    },
    contributed(id, value) {
      if (!isObject(value)) return value;
      if (id === adminRoutes.id) return withDefaultVisitor(value as AdminRoutes);
      if (id !== memberStates.id || hasAll(value, ["phi", "doubt"])) return value;
      return withMembers<MemberStates>(value, { phi: () => undefined, doubt: () => {} });
    },
  };
}

/** A request without a visitor has no administrator's rights. */
function withDefaultVisitor(routes: AdminRoutes): AdminRoutes {
  return withMembers<AdminRoutes>(routes, {}, {
    fetch: (request, visitor) => routes.fetch(request, visitor ?? { administers: false }),
  });
}

/**
 * Gives a renamed method both of its names. The old name wins, because a wrapper that overrides
 * only that one may forward the new name to the provider that it wraps.
 */
function withBothNames(value: object, names: readonly string[] = []): object {
  const [old, current] = names.map((name) => Reflect.get(value, name));
  if (old === current) return value;
  const methods = Object.fromEntries(names.map((name) => [name, (old ?? current).bind(value)]));
  return withMembers(value, methods, methods);
}

function hasAll(value: object, members: readonly string[]): boolean {
  return members.every((member) => Reflect.get(value, member) !== undefined);
}

function isObject(value: unknown): value is object {
  return typeof value === "object" && value !== null;
}
