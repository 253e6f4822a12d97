/**
 * Adapts plugins that were written for an earlier version of a contract, so that their consumers
 * see the current one. A complete provider is passed on untouched, and the defaults are loaded
 * only when a provider needs them.
 */
import { type AdminRoutes, adminRoutes } from "../../core/contracts/admin.ts";
import { type MemberStates, memberStates } from "../../core/contracts/peers.ts";
import { transport } from "../../core/contracts/transport.ts";
import type { Kernel } from "../../core/kernel/kernel.ts";
import type { ContractAdapter } from "../../core/kernel/plugin.ts";
import { withMembers } from "../../core/kernel/with_members.ts";
import { insecureTransports } from "../shared/insecure_transports.ts";
import { addedMembers, type ExtendedContract } from "./added_members.ts";

/** Creates the adapter for a node's kernel. */
export function contractAdapter(kernel: () => Pick<Kernel, "live">): ContractAdapter {
  return {
    async provided(id, value, scope) {
      if (id === transport.id) {
        // A transport need not know the slot: `insecure: true` in its configuration is the consent.
        const allowed = () => Object(scope.config).insecure === true;
        scope.contribute(insecureTransports, { id: scope.id, allowed });
      }
      if (!isObject(value) || !Object.hasOwn(addedMembers, id)) return value;
      const contract = id as ExtendedContract;
      if (hasAll(value, addedMembers[contract])) return value;
      const { defaults } = await import("./defaults.ts");
      return defaults[contract](value as never, scope, kernel());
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

function hasAll(value: object, members: readonly string[]): boolean {
  return members.every((member) => Reflect.get(value, member) !== undefined);
}

function isObject(value: unknown): value is object {
  return typeof value === "object" && value !== null;
}
