/**
 * Best-effort messages that arrive after a silence which was longer than their `ttl`.
 *
 * Such a message may have been sent at the start of the silence or at its end. It waits until its
 * link has caught up, which also tells the sender's time. Later ones wait behind it, to keep their
 * order. The quota of handlers bounds them all.
 */
import type { PeerLink } from "../../../../core/mod.ts";

/** The messages that wait, by link. */
export class HeldMessages {
  readonly #queues = new Map<PeerLink, (() => void)[]>();

  /** True if a message that arrives now, with so much time left, must wait. */
  mustWait(link: PeerLink, deadlineMs: number | undefined): boolean {
    if (this.#queues.size > 0 && this.#queues.has(link)) return true;
    return deadlineMs !== undefined && (link.catchingUp?.silenceMs ?? 0) >= deadlineMs;
  }

  /** Calls `resume` once the link has caught up or closed. */
  hold(link: PeerLink, resume: () => void): void {
    const waiting = this.#queues.get(link);
    if (waiting !== undefined) return void waiting.push(resume);
    const queue = [resume];
    this.#queues.set(link, queue);
    void Promise.resolve(link.catchingUp?.done).then(() => {
      this.#queues.delete(link);
      for (const next of queue) next();
    });
  }
}
