/**
 * The failover modes of a client, other than trying the next node at once.
 *
 * `graceful` is for related calls that must never run on two nodes at the same time. Calls with one
 * affinity key go to the node that has others in flight. If that node accepts no more, they wait
 * until those have finished, and the balancer then chooses a new node.
 *
 * `{ wait }` is for nodes that come back soon, and have state that other nodes would have to
 * rebuild. A node that has stopped gets no attempt that could fail, so the client remembers where each
 * affinity key has been.
 */
import { CallError, type ClientOptions, durationMs } from "../../../../core/mod.ts";

/** A client's parsed `failover` option. */
export interface Failover {
  /** See {@linkcode RelatedCalls}. */
  readonly graceful: boolean;
  /** Set for `{ wait }`. */
  readonly wait: ReturnWait | undefined;
}

/** The most affinity keys whose node one client remembers. The one unused for longest goes first. */
const maxKeys = 10_000;

/** @throws {CallError} `invalid_argument`. */
export function failoverOf(given: ClientOptions["failover"] = "immediate"): Failover {
  if (given === "immediate" || given === "graceful") {
    return { graceful: given === "graceful", wait: undefined };
  }
  const waitMs = durationMs(given?.wait ?? "");
  if (waitMs !== undefined) return { graceful: false, wait: new ReturnWait(waitMs) };
  const message =
    `failover is ${JSON.stringify(given)}; it must be "immediate", "graceful" or an object ` +
    `such as { "wait": "2s" }`;
  throw new CallError("invalid_argument", message);
}

/** How long one client still waits for the nodes that it has lost. */
export class ReturnWait {
  readonly #waitMs: number;
  readonly #nodeByKey = new Map<string, string>();
  readonly #lostAtMs = new Map<string, number>();

  constructor(waitMs: number) {
    this.#waitMs = waitMs;
  }

  /** Returns the node that the latest call with an affinity key went to. */
  nodeOf(affinity: string | undefined): string | undefined {
    return affinity === undefined ? undefined : this.#nodeByKey.get(affinity);
  }

  /** Returns the time that a lost node has left to return. It counts from the first call here. */
  leftMs(node: string, nowMs: number): number {
    const leftMs = this.#lostAtMs.getOrInsert(node, nowMs) + this.#waitMs - nowMs;
    dropOldest(this.#lostAtMs);
    return leftMs;
  }

  /** Records that a node has answered a call. */
  answered(node: string, affinity: string | undefined): void {
    this.#lostAtMs.delete(node);
    if (affinity === undefined) return;
    this.#nodeByKey.delete(affinity);
    this.#nodeByKey.set(affinity, node);
    dropOldest(this.#nodeByKey);
  }
}

function dropOldest(map: Map<string, unknown>): void {
  if (map.size > maxKeys) map.delete(map.keys().next().value!);
}

interface Group {
  node: string;
  calls: number;
  readonly waiting: Set<() => void>;
}

/**
 * Tracks the node on which each affinity key has calls in flight. Keys without such calls use no
 * memory.
 */
export class RelatedCalls {
  readonly #groups = new Map<string, Group>();

  /** Returns the node that has calls in flight for this key, if any. */
  node(affinity: string): string | undefined {
    return this.#groups.get(affinity)?.node;
  }

  /** Counts a call to that node. */
  enter(affinity: string, node: string): void {
    const group = this.#groups.get(affinity);
    if (group !== undefined) group.calls++;
    else this.#groups.set(affinity, { node, calls: 1, waiting: new Set() });
  }

  /** Ends a call. After the last one, the waiting calls continue. */
  leave(affinity: string): void {
    const group = this.#groups.get(affinity);
    if (group === undefined || --group.calls > 0) return;
    this.#groups.delete(affinity);
    for (const goOn of group.waiting) goOn();
  }

  /**
   * Runs `goOn` when the key has no more calls in flight, unless the result is disposed. It must
   * have some now.
   */
  wait(affinity: string, goOn: () => void): Disposable {
    const { waiting } = this.#groups.get(affinity)!;
    waiting.add(goOn);
    return { [Symbol.dispose]: () => void waiting.delete(goOn) };
  }
}
