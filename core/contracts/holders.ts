/** What depends on a node, and how it moves to other nodes before a stop, a drain or a leave. */
import { type Slot, slot } from "../kernel/plugin.ts";

/** How long a node will be away: for a restart, or for good. */
export type Absence = "short" | "permanent";

/** Something that depends on this node. */
export interface Holding {
  /** What it is, such as `3 shards of "cart"`. Progress reports and logs show this. */
  readonly name: string;
  /** What a restart waits for, such as `to back up "orders"`. Default: `to hand over <name>`. */
  readonly waitingFor?: string | undefined;
  /**
   * For a `short` absence: set if this node is in sync, but no other node could stand in for it.
   * The readiness probe ignores such a holding.
   *
   * - `lost`: the cluster can regain its redundancy. A rolling restart waits before it stops the node.
   * - `none`: waiting would not help. A rolling restart warns and goes on.
   */
  readonly redundancy?: "lost" | "none" | undefined;
  /** Why it cannot move at the moment. A leave is refused once an obstacle has lasted 30 s. */
  readonly obstacle?: string | undefined;
  /**
   * Why it cannot move until an operator acts, with the remedy. A leave is refused at once, and
   * `mycnet drain` warns.
   */
  readonly blocker?: string | undefined;
}

/** A request to move what a plugin holds to other nodes, and to accept no more. */
export interface Handover {
  /**
   * What the node is about to do.
   *
   * - `stop`: it is expected back, so copies may stay.
   * - `drain`: it takes no more work, and may be switched off without notice.
   * - `leave`: it keeps serving until it holds nothing. Then it drains and stops.
   */
  readonly operation: "stop" | "drain" | "leave";
  /** How long the handover may take, in ms. `Infinity` for the data of a leave. */
  readonly timeoutMs: number;
  /** How long work in progress may delay a move, in ms. */
  readonly workMs: number;
  /** Aborts if a leave is cancelled or refused. The plugin then takes its share again. */
  readonly signal: AbortSignal;
}

/** A plugin that holds something for the cluster, such as data, a vote or undelivered messages. */
export interface Holder {
  /**
   * When it hands over. `data`, the default, is first. `output` is for what the node's work
   * produces, so a drain asks for it once that work has ended. `vote` is last, has a few seconds and cannot
   * be cancelled.
   */
  readonly stage?: "data" | "output" | "vote";
  /**
   * Lists what an absence of this node would harm if it began now. It is called often.
   *
   * A rolling restart and the readiness probe wait until the list for a `short` absence is empty,
   * so that one must empty by itself, except as {@linkcode Holding.redundancy} says. A leave waits
   * for the list for a `permanent` one.
   */
  holdings(absence: Absence): readonly Holding[];
  /**
   * Starts to move the holdings. The operation waits for the promise, which must settle within
   * `timeoutMs`. A rejection refuses a leave. A leave calls it again when the node drains and stops.
   */
  handOver?(handover: Handover): Promise<void> | void;
  /**
   * Takes what it can from another node that is being removed, within `timeoutMs`.
   * @returns the reason if the cluster still depends on that node.
   */
  release?(node: string, timeoutMs: number): Promise<string | undefined>;
}

/** Where plugins register a {@linkcode Holder}. */
export const holders: Slot<Holder> = slot("mycnet.holders");
