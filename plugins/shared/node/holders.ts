/** The contract of a plugin that holds data for the cluster, and can move it to other nodes. */
import { type Slot, slot } from "../../../core/kernel/plugin.ts";

/** What a plugin holds on this node. An unforced leave waits until that is nothing. */
export interface Holder {
  /** Names what is still here, such as `3 shards of "cart"`. */
  holdings(): readonly string[];
  /** Returns why that cannot move now, if it cannot. */
  obstacle(): string | undefined;
  /**
   * Moves it all to other nodes and accepts no more, until disposed. The node keeps serving.
   * @param workMs how long work in progress may delay a move that is ready.
   */
  handOver(workMs: number): Disposable;
}

/** The slot for each {@linkcode Holder}. */
export const holders: Slot<Holder> = slot("mycnet.holders");
