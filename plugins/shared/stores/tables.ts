/** Which stores a node has opened, and the tables that hold them. */
import { type Schema, type StoreTier, type Topic, topic } from "../../../core/mod.ts";

/** This node's program has opened a store. */
export const storeOpened: Topic<{
  readonly name: string;
  readonly tier: StoreTier;
  readonly schema: Schema<unknown, unknown>;
}> = topic("coordination.store_opened");

/** The table that holds a store. */
export function storeTable(name: string): string {
  return `store/${name}`;
}

/** The latent store that holds the cluster's routing rules. */
export const routingTable = "store/mycnet.routing";
