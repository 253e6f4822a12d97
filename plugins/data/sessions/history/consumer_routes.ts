/**
 * The admin routes for a consumer's failing keys. A key is set aside if its handler keeps throwing.
 * A change is parked if it keeps crashing the process, and its shard then waits for an operator.
 */
import { z } from "zod";
import { type AdminRouteInput, typedGroup, typedRoute } from "../../../shared/http/router.ts";
import type { OpenShards } from "../../shards/requests/type_shards.ts";
import { shardOfValidKey } from "./operations.ts";
import type { HistoryShards } from "./requests.ts";

/** How long a request waits for a shard, in ms. */
const shardMs = 15_000;

const consumerQuery = z.lazy(() => z.strictObject({ name: z.string() }));
const keyQuery = z.lazy(() => z.strictObject({ name: z.string(), key: z.string() }));

/** Returns the routes that list keys that are set aside, add one, and retry what is parked. */
export function consumerRoutes(open: OpenShards<HistoryShards>) {
  const path = "/api/v1/sessions";
  const shardsFor = ({ params, visitor, request: { signal } }: AdminRouteInput) =>
    open(params.type, { signal, by: visitor.name, timeoutMs: shardMs });
  return typedGroup(path, [
    typedRoute("GET", `${path}/:type/consumer/set-aside`, {
      summary: "Lists the keys that a consumer has set aside, with the reasons.",
      scope: "operate",
      query: consumerQuery,
      async handler(input) {
        const shards = await shardsFor(input);
        return { keys: (await shards.askAll("keysSetAside", input.query)).flat() };
      },
    }),
    typedRoute("POST", `${path}/:type/consumer/set-aside`, {
      summary: "Lets a consumer go past a key, which it then tries again at its current state.",
      query: keyQuery,
      async handler(input) {
        const shards = await shardsFor(input);
        await shards.ask(shardOfValidKey(shards, input.query.key), "setAside", input.query);
      },
    }),
    typedRoute("POST", `${path}/:type/consumer/retry`, {
      summary: "Gives what a consumer has parked for killing its process one more attempt.",
      query: consumerQuery,
      async handler(input) {
        const shards = await shardsFor(input);
        return { wasParked: (await shards.askAll("retryConsumer", input.query)).includes(true) };
      },
    }),
  ]);
}
