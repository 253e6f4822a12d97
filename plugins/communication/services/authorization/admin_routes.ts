/** The admin routes of `mycnet authorize`. */
import { z } from "zod";
import type { AdminRoutes } from "../../../../core/contracts/admin.ts";
import type { Logger } from "../../../../core/kernel/host.ts";
import { guardedNamesPath as path } from "../../../shared/calls/guarded_names.ts";
import { route, routeGroup } from "../../../shared/http/router.ts";
import type { GuardedNames } from "./guarded_names.ts";

export function authorizeRoutes(names: GuardedNames, log: Logger): AdminRoutes {
  return routeGroup(path, [
    route("GET", path, {
      summary: "Lists the names whose servers need an authorize function.",
      handler: () => ({ names: names.list() }),
    }),
    route("POST", `${path}/forget`, {
      summary: "Lets gateways use a name's servers that have no authorize function.",
      body: z.strictObject({ name: z.string().max(63) }),
      async handler({ body: { name }, visitor }) {
        await names.forget(name);
        log.warn("A name no longer needs an `authorize` function.", { name, by: visitor.name });
        return { name };
      },
    }),
  ]);
}
