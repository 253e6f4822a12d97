/** Lets the replication log tell the peers plugin that this node needs reserved links. */
import { type Slot, slot } from "../../../core/mod.ts";

/** Each contribution returns true while this node hosts shards. */
export const shardHosting: Slot<() => boolean> = slot("peers.shardHosting");
