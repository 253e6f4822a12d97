/** The admin route that tells what the shards of a type have lost. */
import { z } from "zod";
import { textOf } from "../../../../core/mod.ts";
import { typedGroup, typedRoute } from "../../../shared/http/router.ts";
import type { ShardLoss } from "../requests/requests.ts";
import type { OpenShards, TypeShards } from "../requests/type_shards.ts";

/** How long the route waits for a shard, in ms. Its clients wait for 30 s. */
const timeoutMs = 15_000;

const query = z.lazy(() =>
  z.strictObject({ shard: z.coerce.number().int().min(0).optional().describe("Default: all.") })
);

/** Returns the route `GET /api/v1/sessions/:type/losses`. */
export function lossRoutes(open: OpenShards) {
  const path = "/api/v1/sessions";
  return typedGroup(path, [
    typedRoute("GET", `${path}/:type/losses`, {
      summary: "Names what each shard of a type has lost in its last accepted loss.",
      scope: "operate",
      query,
      async handler({ params, query: { shard }, visitor, request: { signal } }) {
        const shards = await open(params.type, { signal, by: visitor.name, timeoutMs });
        const wanted = shards.all.filter((it) => shard === undefined || it === shard);
        return { losses: await Promise.all(wanted.map((it) => lossOf(shards, it))) };
      },
    }),
  ]);
}

/**
 * Returns a shard's report. A failure becomes "unknown", so that it does not hide the other
 * reports.
 */
async function lossOf(shards: TypeShards, shard: number): Promise<ShardLoss> {
  try {
    return { shard, ...await shards.ask(shard, "lossReport", null) };
  } catch (error) {
    return { shard, state: "unknown", reason: textOf(error), lost: [], hasMore: false };
  }
}
