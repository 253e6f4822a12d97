/** The settings of the cache, and the capabilities that it needs. */
import { duration, policy, type Scope, services, sessions } from "@mycnet/runtime/plugin";
import { z } from "zod";

const lifetimes = z.strictObject({
  refreshAfter: duration("1m").describe("An older value is returned, and loaded again meanwhile."),
  expireAfter: duration("10m").describe("An older value is never returned."),
});

export const defaultLifetimes: z.output<typeof lifetimes> = lifetimes.parse({});

export const config = z.strictObject({
  caches: z.record(z.string(), lifetimes).default({}).describe("The lifetimes, by cache name."),
  maxRefreshes: z.int().min(1).default(16).describe("How many refreshes a node runs at once."),
}).meta({ "x-remote": ["caches", "maxRefreshes"] });

export const needs = { policy, services, sessions };

export type CacheScope = Scope<z.output<typeof config>, typeof needs>;
