/** Links to the hosts of replication logs. */
import { type Peers, withoutCallContext } from "../../../../core/mod.ts";

/** Tells which hosts are linked, and dials them in the background. */
export class HostLinks {
  readonly #peers: Peers;
  readonly #signal: AbortSignal;
  readonly #dialling = new Set<string>();

  constructor(peers: Peers, signal: AbortSignal) {
    this.#peers = peers;
    this.#signal = signal;
  }

  /** True if there is a usable link to the node. */
  isLinked(node: string): boolean {
    return this.#peers.link(node) !== undefined;
  }

  /** Dials a node, unless that is in progress. */
  dial(node: string): void {
    if (this.#dialling.has(node) || this.#signal.aborted) return;
    this.#dialling.add(node);
    const done = () => void this.#dialling.delete(node);
    withoutCallContext(() => this.#peers.connect(node, { signal: this.#signal })).then(done, done);
  }
}
