/** Refuses requests that need a newer format than the cluster has. */
import { Condition, type LogRoutes, type ReplicationLog } from "../../../../core/mod.ts";
import { notFinalized } from "../../../shared/node/cluster_format.ts";
import type { OpenShards, TypeShards } from "../../shards/requests/type_shards.ts";

/** The format that histories and bulk operations need. */
const historyFormat = 6;

/** Returns an opener that throws `not_finalized` until the cluster has format 6. */
export function finalizedOpener<Shards extends TypeShards>(
  feature: string,
  log: ReplicationLog,
  open: OpenShards<Shards>,
): OpenShards<Shards> {
  return async (type, options) => {
    const shards = await open(type, options);
    await requireFormat(shards, historyFormat, feature, log.routes(type));
    return shards;
  };
}

/** @throws `not_finalized` unless the cluster has a format. */
export async function requireFormat(
  shards: TypeShards,
  format: number,
  feature: string,
  routes: LogRoutes = shards.routes,
): Promise<void> {
  // The routes of a type that is new to this node know the format once a shard has answered.
  if (routes.shards === undefined) {
    const answered = shards.ask(0, "hasEngine", null).catch((error) => {
      // Only the format matters here. The request itself reports other failures.
      if (routes.shards === undefined) throw error;
    });
    // That shard may be down, which must not hold up the others.
    const ended = new AbortController();
    await Promise.race([answered, untilFinalized(routes, ended.signal, format)])
      .finally(() => ended.abort());
  }
  if (!hasFormat(routes, format)) throw notFinalized(format, `${feature} of "${shards.type}"`);
}

/** Resolves once the routes show a format, or the signal has aborted. */
export async function untilFinalized(
  routes: LogRoutes,
  signal: AbortSignal,
  format: number = historyFormat,
): Promise<void> {
  const changes = new Condition();
  using _watch = routes.onChange(() => changes.changed());
  await changes.until(() => hasFormat(routes, format), signal).catch(() => {});
}

function hasFormat(routes: LogRoutes, format: number): boolean {
  return (routes.format ?? format) >= format;
}
