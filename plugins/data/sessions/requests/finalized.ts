/** Refuses requests that need format 6 in a cluster of an older format. */
import { Condition, type LogRoutes, type ReplicationLog } from "../../../../core/mod.ts";
import { notFinalized } from "../../../shared/node/cluster_format.ts";
import type { OpenShards, TypeShards } from "../../shards/requests/type_shards.ts";

const requiredFormat = 6;

/** Returns an opener that throws `not_finalized` until the upgrade is finalized. */
export function finalizedOpener<Shards extends TypeShards>(
  feature: string,
  log: ReplicationLog,
  open: OpenShards<Shards>,
): OpenShards<Shards> {
  return async (type, options) => {
    const shards = await open(type, options);
    const routes = log.routes(type);
    // The routes of a type that is new to this node know the format once a shard has answered.
    if (routes.shards === undefined) {
      const answered = shards.ask(0, "hasEngine", null).catch((error) => {
        // Only the format matters here. The request itself reports other failures.
        if (routes.shards === undefined) throw error;
      });
      // That shard may be down, which must not hold up the others.
      const ended = new AbortController();
      await Promise.race([answered, untilFinalized(routes, ended.signal)])
        .finally(() => ended.abort());
    }
    if (isFinalized(routes)) return shards;
    throw notFinalized(requiredFormat, `${feature} of "${type}"`);
  };
}

/** Resolves once the routes show that the upgrade is finalized, or the signal has aborted. */
export async function untilFinalized(routes: LogRoutes, signal: AbortSignal): Promise<void> {
  const changes = new Condition();
  using _watch = routes.onChange(() => changes.changed());
  await changes.until(() => isFinalized(routes), signal).catch(() => {});
}

function isFinalized({ format = requiredFormat }: LogRoutes): boolean {
  return format >= requiredFormat;
}
