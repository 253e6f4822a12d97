/** What depends on a node, and how it moves to other nodes before a stop, a drain or a leave. */
import { type Slot, slot } from "../kernel/plugin.ts";
import type { NodeReport } from "./node.ts";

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

/** Work that a node is doing. */
export interface RunningWork {
  /** What it is, in the singular, such as `job`. */
  readonly kind: string;
  /** What it belongs to, such as a queue. */
  readonly name?: string | undefined;
  /** How many there are. Default 1. */
  readonly count?: number | undefined;
  /** The time until its deadline, in ms. Default: it has none. */
  readonly leftMs?: number | undefined;
}

/** Decides what a node may start while a restart or leave waits for its running work. */
export interface RestartWait {
  /**
   * Returns true if work with this time limit cannot prolong the wait: it must end within the
   * drain's timeout, or before the work that runs already. Pass `Infinity` for work without a limit.
   */
  mayStart(limitMs: number): boolean;
  /** True once all lists have been empty. They are then read again, and the node stops next. */
  readonly isClosing: boolean;
}

/** Lists the running work that a restart or leave still waits for. It is called often. */
export type WorkList = () => readonly RunningWork[];

/** A plugin's part in a stop, drain or leave: work to finish, or something to hand over. */
export interface Holder {
  /**
   * When it hands over. The stages run in this order, and the holders of one stage run together.
   *
   * - `ingress`: open requests from outside the cluster finish. A drain alone skips it.
   * - `data`, the default: data moves to other nodes. It runs beside `work`.
   * - `work`: running handlers finish.
   * - `last`: what those handlers rely on ends, such as subscriptions. Services end after it.
   * - `output`: what the handlers have sent is delivered.
   * - `vote`: it has a few seconds, and cannot be cancelled.
   *
   * `ingress`, `work` and `last` are never told `leave`. They are told `stop` once the node stops.
   */
  readonly stage?: "ingress" | "data" | "work" | "last" | "output" | "vote";
  /**
   * For `ingress`, `work` and `last`: its own `timeoutMs`, unless a drain is given a timeout.
   * Default: `plugins.services.drainTimeout`. Other stopping nodes stay for at most 30 s of it.
   */
  readonly drainTimeoutMs?: number | undefined;
  /**
   * Returns true while it runs work that needs the cluster. Nodes that stop together stay in
   * service meanwhile, whichever stage has been reached. Once this node drains, it counts only
   * until the work's time is up. It is called often.
   */
  isBusy?(): boolean;
  /**
   * Returns true if running work would wait or fail without this node, although it has handed over
   * what it can. A stopping node then stays while work runs on nodes that stop with it.
   */
  isNeeded?(): boolean;
  /**
   * Lists what an absence of this node would harm if it began now. It is called often.
   *
   * A rolling restart and the readiness probe wait until the list for a `short` absence is empty,
   * so that one must empty by itself, except as {@linkcode Holding.redundancy} says. A leave waits
   * for the list for a `permanent` one, except in the stages `ingress`, `work` and `last`.
   */
  holdings(absence: Absence): readonly Holding[];
  /**
   * Called before an operator's restart or leave, while the node still serves. Until `signal`
   * aborts, the plugin starts only what running work awaits, and what `wait` allows. The operation
   * goes on once the returned list is empty, so that must leave out endless work.
   */
  quiesce?(signal: AbortSignal, wait: RestartWait): WorkList | Promise<WorkList>;
  /** Counts the work that is no call, so that a rolling restart stops at code that fails it. */
  outcomes?(): NonNullable<NodeReport["methods"]>;
  /**
   * Ends its work or moves its holdings. The operation waits for the promise, which must settle
   * within `timeoutMs`. A rejection refuses a leave, while a stop or drain logs it and goes on. It
   * can be called several times, as when a node that leaves drains, or a drained node stops.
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
