/** The admin routes that list routing rules and set them for the cluster. */
import { type RoutingRule, RuleTable } from "@mycnet/protocols/balancing";
import { z } from "zod";
import { type Logger, stringUpTo } from "../../../../core/mod.ts";
import type { Offers } from "../directory/offers.ts";
import type { RouteRules } from "../routing/route_rules.ts";
import type { ClusterRules } from "./cluster_rules.ts";
import { jsonRules } from "./schema.ts";
import { unknownMethods } from "./unknown_methods.ts";
import { typedGroup, typedRoute } from "../../../shared/http/router.ts";

const path = "/api/v1/routing";
const body: z.ZodType<{ readonly service: string; readonly rules: readonly RoutingRule[] }> = z
  .strictObject({ service: stringUpTo(63), rules: jsonRules });

export function routingRoutes(
  rules: RouteRules,
  cluster: ClusterRules,
  offers: Offers,
  log: Logger,
) {
  return typedGroup(path, [
    typedRoute("GET", path, {
      summary: "Lists the routing rules in effect on this node.",
      handler: () => ({
        services: rules.services().map((service) => ({ service, rules: rules.listed(service) })),
      }),
    }),
    typedRoute("POST", path, {
      summary: "Replaces the cluster's routing rules for a service.",
      body,
      async handler({ body: { service, rules: list }, visitor }) {
        await cluster.set(service, list);
        const names = list.map(({ name }) => name);
        log.info("Set the cluster's routing rules.", { service, rules: names, by: visitor.name });
        const servers = offers.serving(service).map((it) => ({
          ...it.details(),
          version: it.version,
        }));
        const unmatched = new RuleTable(service, list).unmatched(servers);
        return {
          service,
          rules: rules.listed(service),
          servers: servers.length,
          unmatched: [
            ...unmatched,
            ...unknownMethods(list, offers.serving(service)).map((it) => `the method ${it}`),
          ],
        };
      },
    }),
  ]);
}
