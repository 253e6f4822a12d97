/** Registers resharding with the shards of session types. */
import type { ShardFeature } from "../../shards/primary/feature.ts";
import type { Primary } from "../../shards/primary/primary.ts";
import { Reopener, type ReopenerDependencies } from "./reopener.ts";
import { shardSteps } from "./shard_steps.ts";

/** Returns the feature. */
export function reshardFeature(dependencies: ReopenerDependencies): ShardFeature<Primary> {
  return {
    name: "resharding",
    host: (context) => context.type.hasEngine ? undefined : new Reopener(dependencies, context),
    handlers: shardSteps,
    rules: { closeForPlan: { writes: "resharded a session type" } },
  };
}
