/** A type test: the command line's requests follow the route declarations. It is never run. */
import { z } from "zod";
import type { AdminClient } from "../../../../cli/admin_client.ts";
import type { ResultOf, RouteName } from "../../../../plugins/catalog/admin_api.ts";
import { json } from "../../../../plugins/shared/http/problem.ts";
import type { JsonOf, RoutesOf } from "../../../../plugins/shared/http/route_types.ts";
import { route, typedGroup, typedRoute } from "../../../../plugins/shared/http/router.ts";

export async function requests(client: AdminClient): Promise<void> {
  const params = { queue: "mail" };
  const job = await client.call("GET /api/v1/queues/:queue/job", { params, query: { id: "1" } });
  job.at satisfies string;
  // @ts-expect-error: a date arrives as text.
  job.at satisfies Date;
  // @ts-expect-error: the result has no such field.
  job.tries;
  // @ts-expect-error: no such path.
  await client.call("GET /api/v1/queue");
  // @ts-expect-error: no such method.
  await client.call("PUT /api/v1/queues");
  // @ts-expect-error: the path parameter is missing.
  await client.call("GET /api/v1/queues/:queue");
  // @ts-expect-error: the query is missing.
  await client.call("GET /api/v1/queues/:queue/job", { params });
  // @ts-expect-error: no such query parameter.
  await client.call("GET /api/v1/cluster/logs", { query: { last: 1 } });
  // @ts-expect-error: the route takes no query.
  await client.call("GET /api/v1/queues", { query: { limit: 1 } });
  // @ts-expect-error: a field of the body has the wrong type.
  await client.call("POST /api/v1/network/outbox/retry", { body: { ids: ["1"] } });
  // @ts-expect-error: the body is missing.
  await client.call("POST /api/v1/memory/remove");
  // @ts-expect-error: the result is not JSON.
  await client.call("GET /api/v1/backup");
  // @ts-expect-error: the result is not a stream.
  await client.follow("GET /api/v1/queues");
  for await (const view of await client.follow("GET /api/v1/cluster/watch")) {
    // @ts-expect-error: an item has no such field.
    view.members;
  }
}

export function counterRoutes() {
  return typedGroup("/counters", [
    typedRoute("POST", "/counters/:name{.+}", {
      summary: "Adds to a counter.",
      body: z.object({ by: z.number().default(1) }),
      handler: ({ body }) => Promise.resolve(json({ total: body.by }, 202)),
    }),
  ]);
}

type Counter = RoutesOf<typeof counterRoutes>;
"POST /counters/:name" satisfies Counter["name"];
({}) satisfies Counter["body"];
({ total: 1 }) satisfies JsonOf<Counter["result"]>;
// @ts-expect-error: the name is that of the declaration.
"POST /counter/:name" satisfies Counter["name"];
// @ts-expect-error: the result is that of the handler.
({ total: "1" }) satisfies JsonOf<Counter["result"]>;

/** Only these routes may have a result of `unknown` or `any`. */
declare const untyped: {
  [Name in RouteName]: unknown extends ResultOf<Name> ? Name : never;
}[RouteName];
untyped satisfies `${string} /services/${string}` | "GET /api/v1/cluster/nodes/:id/:view";

// The public routes all have one type.
const routes = [route("GET", "/a", { summary: "", handler: () => 1 })];
routes.push(route<undefined>("POST", "/b", { summary: "", handler: () => "" }));
