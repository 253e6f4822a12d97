/** Remembers the schemas of the program's stores, so that the admin routes can validate writes. */
import type { Schema, StoreTier } from "../../../../core/mod.ts";

/** How many schemas are remembered for each tier. The one opened least recently is dropped. */
const maxSchemas = 1024;

/** The schemas with which this node's program has opened stores. */
export class OpenedSchemas {
  readonly #tiers = {
    primary: new Map<string, Schema<unknown, unknown>>(),
    latent: new Map<string, Schema<unknown, unknown>>(),
  };

  /** Records the schema with which a store was just opened. */
  remember(tier: StoreTier, name: string, schema: Schema<unknown, unknown>): void {
    const schemas = this.#tiers[tier];
    schemas.delete(name);
    schemas.set(name, schema);
    if (schemas.size > maxSchemas) schemas.delete(schemas.keys().next().value!);
  }

  /** Returns a live view of one tier's schemas, by store name. */
  ofTier(tier: StoreTier): ReadonlyMap<string, Schema<unknown, unknown>> {
    return this.#tiers[tier];
  }
}
