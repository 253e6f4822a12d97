/** The surroundings of the excerpts in docs/guides/whole-feature.md. */
import type * as runtime from "@mycnet/runtime/plugin";
import type { z } from "zod";
import type { Cache, Caches } from "../../../examples/cache/api.ts";
import type { CacheScope } from "../../../examples/cache/config.ts";
import type { Counts } from "../../../examples/cache/entries.ts";
import type { Refresher } from "../../../examples/cache/refresher.ts";

export {
  type AdminRoutes,
  type Capability,
  capability,
  healthSources,
  holders,
  type MetricFamily,
  route,
  routeGroup,
} from "@mycnet/runtime/plugin";
export { type Caches } from "../../../examples/cache/api.ts";
export { type Counts, entryHandlers } from "../../../examples/cache/entries.ts";
export declare const caller: runtime.CallContext["caller"];
export declare const countsByCache: Map<string, Counts>;
export declare const lifetimes: z.ZodType;
export declare const policy: runtime.Policy;
export declare const refresher: Refresher;
export declare const scope: CacheScope;
export declare const sessions: runtime.Sessions;
export declare const cache: Cache<string, number>;
export declare function cachesMembers(part: Partial<Caches>): void;
