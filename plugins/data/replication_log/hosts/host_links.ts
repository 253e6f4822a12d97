/** Links to the hosts of replication logs. */
import {
  type BackoffConfig,
  backoffMs,
  type Host,
  onAbort,
  type Peers,
  peerUp,
  withoutCallContext,
} from "../../../../core/mod.ts";
import { LruCache } from "../../../shared/collections/lru_cache.ts";

/**
 * The backoff between dials. Without it, every ping of a dead host would dial it and try relays. A
 * host that comes back dials this node itself, so the backoff does not delay it.
 */
const redials: BackoffConfig = { initial: 100, cap: 2000, least: 0.5 };
const maxFailingNodes = 1024;

/** The dials of a node that have failed since its last link. */
interface FailedDials {
  readonly count: number;
  readonly retryAtMs: number;
}

/** Tells which hosts are linked, and dials them in the background. */
export class HostLinks {
  readonly #host: Host;
  readonly #peers: Peers;
  readonly #signal: AbortSignal;
  readonly #dialling = new Set<string>();
  readonly #failed = new LruCache<FailedDials>(maxFailingNodes);

  constructor(host: Host, peers: Peers, signal: AbortSignal) {
    this.#host = host;
    this.#peers = peers;
    this.#signal = signal;
    const listener = host.on(peerUp, ({ id }) => void this.#failed.delete(id));
    onAbort(signal, () => listener[Symbol.dispose]());
  }

  /** True if there is a usable link to the node. */
  isLinked(node: string): boolean {
    return this.#peers.link(node) !== undefined;
  }

  /** Dials a node, unless that is in progress or has just failed. */
  dial(node: string): void {
    if (this.#dialling.has(node) || this.#signal.aborted) return;
    const failed = this.#failed.get(node);
    if (failed !== undefined && this.#host.now() < failed.retryAtMs) return;
    void withoutCallContext(() => this.#connect(node));
  }

  async #connect(node: string): Promise<void> {
    const sinceMs = this.#host.now();
    this.#dialling.add(node);
    try {
      await this.#peers.connect(node, { signal: this.#signal });
      this.#failed.delete(node);
    } catch {
      const count = this.#failed.get(node)?.count ?? 0;
      // The backoff counts from the start of the dial, so a timeout is not followed by a pause.
      const retryAtMs = sinceMs + backoffMs(redials, count, this.#host.random());
      this.#failed.set(node, { count: count + 1, retryAtMs });
    } finally {
      this.#dialling.delete(node);
    }
  }
}
