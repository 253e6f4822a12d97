/** Combines what the shards know of their consumers. */
import type { ConsumerStatus } from "../../../shared/shards/history_requests.ts";

/** The worst first. */
const states: readonly ConsumerStatus["state"][] = ["outdated", "listing", "following"];

/** Returns each consumer once, as in the shards where it fares worst. */
export function mergeConsumers(all: readonly ConsumerStatus[]): ConsumerStatus[] {
  return Array.from(Map.groupBy(all, (it) => it.name).values(), (shards) => ({
    ...shards[0],
    state: states.find((state) => shards.some((it) => it.state === state))!,
    lagMs: Math.max(...shards.map((it) => it.lagMs)),
    failure: shards.find((it) => it.failure !== undefined)?.failure,
  }));
}
