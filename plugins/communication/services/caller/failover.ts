/**
 * The failover modes of a client, other than trying the next node at once.
 *
 * `graceful` is for related calls that must never run on two nodes at the same time. Calls with one
 * affinity key go to the node that has others in flight. If that node accepts no more, they wait
 * until those have finished, and the balancer then chooses a new node.
 *
 * `{ wait }` is for nodes that come back soon, and have state that other nodes would have to
 * rebuild.
 */
import { CallError, type ClientOptions, durationMs } from "../../../../core/mod.ts";

/** A client's parsed `failover` option. */
export interface Failover {
  /** See {@linkcode RelatedCalls}. */
  readonly graceful: boolean;
  /** How long an unavailable node is retried before the call fails over to another. */
  readonly waitMs: number;
}

/** @throws {CallError} `invalid_argument`. */
export function failoverOf(given: ClientOptions["failover"] = "immediate"): Failover {
  if (given === "immediate" || given === "graceful") {
    return { graceful: given === "graceful", waitMs: 0 };
  }
  const waitMs = durationMs(given?.wait ?? "");
  if (waitMs !== undefined) return { graceful: false, waitMs };
  const message =
    `failover is ${JSON.stringify(given)}; it must be "immediate", "graceful" or an object ` +
    `such as { "wait": "2s" }`;
  throw new CallError("invalid_argument", message);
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
