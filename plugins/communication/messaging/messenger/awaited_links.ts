/**
 * Keeps messages in order while they wait for a link.
 *
 * A message without a `reliability` takes it from its link's profile, so it waits while there is no
 * link. Such messages share one dial, and continue in the order in which they were sent. Later ones
 * must join them for as long as any is left, or they would overtake on the new link.
 */
import { abortedError, type PeerLink, type Peers } from "../../../../core/mod.ts";
import { asUnsent } from "../../../shared/calls/unsent.ts";

/** A dial, and the number of messages that wait for it. */
interface Dial {
  readonly link: Promise<PeerLink>;
  waiting: number;
}

/** The dials that messages wait for, by node. */
export class AwaitedLinks {
  readonly #peers: Peers;
  readonly #stop: AbortSignal;
  readonly #dials = new Map<string, Dial>();

  /** @param stop aborts when the messenger stops. */
  constructor(peers: Peers, stop: AbortSignal) {
    this.#peers = peers;
    this.#stop = stop;
  }

  /** True while messages wait for a link to the node. */
  has(node: string): boolean {
    return this.#dials.size > 0 && this.#dials.has(node);
  }

  /**
   * Calls `send` once there is a link, after all earlier calls for the node.
   * @param failed runs if the dial fails or the signal aborts first.
   */
  whenLinked(
    node: string,
    signal: AbortSignal | undefined,
    send: (link: PeerLink) => Promise<void>,
    failed: () => void,
  ): Promise<void> {
    const dial = this.#dials.getOrInsertComputed(node, () => ({
      link: this.#peers.connect(node, { signal: this.#stop }),
      waiting: 0,
    }));
    dial.waiting++;
    const { promise, resolve, reject } = Promise.withResolvers<void>();
    const fail = (error: unknown): void => {
      failed();
      reject(error);
    };
    const abort = (): void => fail(abortedError(signal!));
    const leave = (): void => {
      signal?.removeEventListener("abort", abort);
      dial.waiting--;
      if (dial.waiting === 0) this.#dials.delete(node);
    };
    signal?.addEventListener("abort", abort, { once: true });
    dial.link.then((link) => {
      leave();
      if (!signal?.aborted) resolve(send(link));
    }, (error) => {
      leave();
      if (!signal?.aborted) fail(this.#stop.aborted ? this.#stop.reason : asUnsent(error));
    }).catch(fail);
    return promise;
  }
}
