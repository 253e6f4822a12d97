/** Lets a plugin that replicates data tell the peers plugin that this node needs reserved links. */
import { type Slot, slot } from "../../../core/mod.ts";

/** Each contribution returns true while this node hosts shards, or may hold regions. */
export const dataHosting: Slot<() => boolean> = slot("peers.dataHosting");
