/** The admin routes of `mycnet authorize`. */
import { z } from "zod";
import { type Logger, stringUpTo } from "../../../../core/mod.ts";
import { typedGroup, typedRoute } from "../../../shared/http/router.ts";
import type { GuardedNames } from "./guarded_names.ts";

const path = "/api/v1/authorize";

export function authorizeRoutes(names: GuardedNames, log: Logger) {
  return typedGroup(path, [
    typedRoute("GET", path, {
      summary: "Lists the names whose servers need an authorize function.",
      handler: () => ({ names: names.list() }),
    }),
    typedRoute("POST", `${path}/forget`, {
      summary: "Lets gateways use a name's servers that have no authorize function.",
      body: z.strictObject({ name: stringUpTo(63) }),
      async handler({ body: { name }, visitor }) {
        await names.forget(name);
        log.warn("A name no longer needs an `authorize` function.", { name, by: visitor.name });
        return { name };
      },
    }),
  ]);
}
