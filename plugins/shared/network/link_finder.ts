/**
 * Finds a link to send on.
 *
 * In a healthy cluster a usable link with buffer space is available immediately. Otherwise one is
 * dialled, and the sender waits while the link is full.
 *
 * Thousands of senders may wait at once, so none of them listens to a shared signal: adding a
 * listener scans all existing listeners. Senders without their own signal share one dial, and each
 * checks after waking whether the finder's owner has stopped.
 */
import {
  abortedError,
  anySignal,
  codeOf,
  type LinkUse,
  MycnetError,
  type PeerLink,
  type Peers,
  type SendOptions,
} from "../../../core/mod.ts";
import { asUnsent } from "../calls/unsent.ts";
import { hasRoom, takesAtOnce } from "./link_room.ts";

/** The number of links to try if each breaks before anything was queued on it. */
const linkAttempts = 3;

/** Finds links to specific nodes. For choosing among nodes, see routing/routing.ts. */
export class LinkFinder {
  readonly #peers: Peers;
  readonly #stop: AbortSignal;
  readonly #dials = new Map<string, Promise<PeerLink>>();

  /** @param stop aborts, with an error, when the finder's owner stops. */
  constructor(peers: Peers, stop: AbortSignal) {
    this.#peers = peers;
    this.#stop = stop;
  }

  /** @throws the reason of `stop`, or `aborted`. */
  check(signal: AbortSignal | undefined): void {
    if (this.#stop.aborted) throw this.#stop.reason;
    if (signal?.aborted) throw abortedError(signal);
  }

  /**
   * Returns a usable link with room for a priority. Dials if there is none, and waits for room.
   * @param late ends the search with its reason.
   */
  async find(
    node: string,
    options: Pick<SendOptions, "signal" | "wait" | "priority">,
    use: LinkUse = "ordered",
    late?: AbortSignal,
    timeoutMs?: number,
  ): Promise<PeerLink> {
    const { priority = "normal" } = options;
    const own = [options.signal, late].filter((it) => it !== undefined);
    const signal = own.length > 1 ? AbortSignal.any(own) : own[0];
    for (let attempt = 1;; attempt++) {
      try {
        // Bulk data is worth the wait for a dedicated link.
        const present = use === "bulk" ? undefined : this.#peers.link(node, use);
        const link = present ?? await this.#dial(node, use, signal, timeoutMs);
        this.check(undefined);
        if (hasRoom(link, priority)) return link;
        if (options.wait === false) {
          if (takesAtOnce(link, priority)) return link;
          throw new MycnetError(
            "overloaded",
            `the send queue of the link to node "${node}" is full`,
          );
        }
        await link.writable(signal, 0, priority);
        this.check(undefined);
        if (link.usable && hasRoom(link, priority)) return link;
      } catch (error) {
        if (options.signal?.aborted) throw abortedError(options.signal);
        signal?.throwIfAborted();
        this.check(undefined);
        // Nothing was sent yet, so another link is as good.
        if (codeOf(error) !== "unavailable" || attempt >= linkAttempts) throw asUnsent(error);
      }
    }
  }

  #dial(
    node: string,
    use: LinkUse,
    signal: AbortSignal | undefined,
    timeoutMs: number | undefined,
  ): Promise<PeerLink> {
    if (signal || use === "bulk") {
      const either = anySignal(this.#stop, signal);
      return this.#peers.connect(node, { use, signal: either, timeoutMs });
    }
    let dial = this.#dials.get(node);
    if (dial === undefined) {
      dial = this.#peers.connect(node, { signal: this.#stop });
      this.#dials.set(node, dial);
      const done = () => void this.#dials.delete(node);
      dial.then(done, done);
    }
    return dial;
  }
}
