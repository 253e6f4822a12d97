/**
 * Finds out whether an interrupted session call has crashed its owner.
 *
 * A _loss_ is a process that ended while it ran the call. A call with many losses is given up
 * (suspect_call.ts), so a network failure must not count as one. The caller sees only that an
 * attempt was interrupted, and learns the cause from what the process does next:
 *
 * - If it leaves gracefully, or is linked again, there was a planned stop or a network failure.
 * - If its node restarts, which raises its _generation_, the loss is confirmed.
 * - Until either happens, the loss is unconfirmed.
 */
import type { NodeRef } from "@mycnet/protocols/frame";
import { type Host, linkUp, peerDown, type Peers } from "../../../../core/mod.ts";
import { LruCache } from "../../../shared/collections/lru_cache.ts";

/** How many processes, and how many interrupted transactions, a node remembers. */
const maxEntries = 4096;

/** The interrupted attempts of one call or transaction: the latest on each process. */
export type Interruptions = Map<string, { readonly process: NodeRef; readonly atMs: number }>;

/** The processes that may have ended while they ran a call. */
export interface Losses {
  /** The ids of their nodes, oldest loss first. */
  readonly nodes: readonly string[];
  /** Those of `nodes` that may only be cut off. */
  readonly unconfirmed: readonly string[];
}

/** Follows the processes of other nodes, to tell which interruptions were losses. */
export class LossTracker implements Disposable {
  readonly #host: Host;
  readonly #peers: Peers;
  /** When each process was last linked, or `Infinity` once it has left gracefully. */
  readonly #aliveAtMs = new LruCache<number>(maxEntries);
  /**
   * The interruptions by transaction. Created on first use, so that calls skip the lookup until
   * then.
   */
  #transactions: LruCache<Interruptions> | undefined;
  readonly #subscriptions = new DisposableStack();

  constructor(host: Host, peers: Peers) {
    this.#host = host;
    this.#peers = peers;
    this.#subscriptions.use(host.on(linkUp, ({ peer }) => {
      this.#aliveAtMs.set(processKey(peer), host.now());
    }));
    this.#subscriptions.use(host.on(peerDown, ({ peer, left }) => {
      const isPlanned = left || peers.get(peer.id)?.links.some((it) => it.state === "draining");
      if (isPlanned) this.#aliveAtMs.set(processKey(peer), Infinity);
    }));
  }

  /** Returns the interruptions of a transaction's earlier calls, in any of its attempts. */
  ofTransaction(header: string): Interruptions | undefined {
    return this.#transactions?.get(transactionKey(header));
  }

  /** Adds an interrupted attempt to the earlier ones, and returns them all. */
  add(earlier: Interruptions | undefined, process: NodeRef, transaction?: string): Interruptions {
    const shared = transaction === undefined ? undefined : this.ofTransaction(transaction);
    const all: Interruptions = earlier ?? shared ?? new Map();
    all.set(processKey(process), { process, atMs: this.#host.now() });
    if (transaction !== undefined) {
      this.#transactions ??= new LruCache(maxEntries);
      this.#transactions.set(transactionKey(transaction), all);
    }
    return all;
  }

  /** Returns the losses among some interruptions, as far as they are known now. */
  lossesOf(interruptions: Interruptions): Losses {
    const nodes: string[] = [];
    const unconfirmed: string[] = [];
    for (const [key, { process: { id, generation }, atMs }] of interruptions) {
      const link = this.#peers.link(id);
      const isStillRunning = link?.usable && link.peer.generation === generation;
      if (isStillRunning) continue;
      const hasSurvived = (this.#aliveAtMs.get(key) ?? -Infinity) > atMs;
      if (hasSurvived) {
        interruptions.delete(key);
        continue;
      }
      nodes.push(id);
      const latestGeneration = (link?.peer ?? this.#peers.get(id))?.generation ?? generation;
      const hasRestarted = latestGeneration > generation;
      if (!hasRestarted) unconfirmed.push(id);
    }
    return { nodes, unconfirmed };
  }

  [Symbol.dispose](): void {
    this.#subscriptions.dispose();
  }
}

/** Names one process run of a node. */
export function processKey({ id, generation }: NodeRef): string {
  return `${id}@${generation}`;
}

/** The end of a transaction's header, from the number of its attempt on: `<id>-<attempt> ...`. */
const attemptSuffix = /-\d+ .*/;

/** Returns the part of a call's transaction header that all attempts of the transaction share. */
function transactionKey(header: string): string {
  return header.replace(attemptSuffix, "");
}
