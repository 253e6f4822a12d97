/** Finds routing rules that can never match, because no server has their method. */
import type { RoutingRule } from "@mycnet/protocols/balancing";
import type { Logger } from "../../../../core/mod.ts";
import type { Offer, Offers } from "../directory/offers.ts";
import type { RouteRules } from "../routing/route_rules.ts";

/** Returns the methods that the rules name and no server has. Empty while there is no server. */
export function unknownMethods(
  rules: readonly { readonly match?: Pick<NonNullable<RoutingRule["match"]>, "method"> }[],
  servers: readonly Offer[],
): string[] {
  if (servers.length === 0) return [];
  const named = new Set(rules.flatMap(({ match }) => match?.method ?? []));
  return [...named].filter((method) => !servers.some((it) => it.methods.has(method)));
}

/** Logs each unknown method once, until a server has it or its rule is gone. */
export class UnknownMethodWarnings {
  #warned = new Set<string>();

  /** Call it after a change of the rules or of the directory. */
  check(rules: RouteRules, offers: Offers, log: Logger): void {
    const found = new Set<string>();
    for (const service of rules.services()) {
      for (const method of unknownMethods(rules.listed(service), offers.serving(service))) {
        const route = `${service}/${method}`;
        found.add(route);
        if (this.#warned.has(route)) continue;
        log.warn("A routing rule matches a method that no server has.", {
          service,
          method,
          remedy: "Correct the rule's match.method, unless the method is yet to be deployed.",
        });
      }
    }
    this.#warned = found;
  }
}
