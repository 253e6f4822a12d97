/** Registers indexes with the shards of session types. */
import { SessionType } from "../handlers/session_type.ts";
import type { RequestRule, ShardFeature } from "../../shards/primary/feature.ts";
import type { OpenShards } from "../../shards/requests/type_shards.ts";
import type { IndexedPrimary } from "./primary_indexes.ts";
import type { IndexHosts } from "./requests.ts";
import { affectsReadiness, catalogRow } from "./rows.ts";
import { copyQueries, indexHandlers, indexWrites } from "./server.ts";
import { TypeIndexes } from "./type_indexes.ts";

const queried: RequestRule = {
  access: "read",
  reads: "queried an index",
  waitsFor: affectsReadiness,
};
/** The hosts of a type maintain its indexes together, and may be workers. */
const betweenHosts: RequestRule = { access: "host" };

/** Returns the feature. */
export function indexesFeature(
  open: OpenShards<IndexHosts>,
): ShardFeature<IndexedPrimary, TypeIndexes> {
  return {
    name: "indexes",
    rowPrefix: catalogRow,
    host(context) {
      const { type } = context;
      if (!(type instanceof SessionType)) return undefined;
      return new TypeIndexes(type, context, (options) => open(type.name, options));
    },
    hostHandlers: indexHandlers,
    copyHandlers: copyQueries,
    rules: {
      ...Object.fromEntries(Object.keys(indexWrites).map((it) => [it, betweenHosts])),
      page: queried,
      count: queried,
      samples: queried,
      positions: queried,
      fetchEntries: queried,
      changes: { access: "read" },
      claimants: { access: "read" },
      check: { access: "read", reads: "checked an index" },
      describe: { access: "read", otherwise: () => [] },
      status: { access: "read or host", otherwise: () => [] },
      startDrop: { ...betweenHosts, writes: "dropped an index" },
      rebuild: { ...betweenHosts, writes: "rebuilt an index" },
    },
  };
}
