/**
 * What waits on an ephemeral node until a guaranteed message is handled: its sender, or the
 * acknowledgement of the message whose handler has sent it.
 *
 * Such a node's disk ends with its process, so storing a message there promises nothing.
 */
import { CallError, type ErrorCode, type Host, type MycnetError } from "../../../../core/mod.ts";

/** How long a sender waits, in ms. The message stays in the outbox afterwards. */
const handlingTimeoutMs = 30_000;

/** The waiting senders of one channel. */
export class HandlingWaiters {
  readonly #host: Pick<Host, "after">;
  readonly #node: string;
  /** Settles the send of a message, by its sequence number. The lowest is first. */
  readonly #waiters = new Map<number, (error?: MycnetError) => void>();

  /** @param node the receiver. */
  constructor(host: Pick<Host, "after">, node: string) {
    this.#host = host;
    this.#node = node;
  }

  /** Resolves when a stored message is acknowledged. Every rejection has `mayHaveRun`. */
  wait(sequence: number, signal: AbortSignal | undefined): Promise<void> {
    const { promise, resolve, reject } = Promise.withResolvers<void>();
    const timer = this.#host.after(handlingTimeoutMs, () => {
      settle(this.#error("undelivered", `${handlingTimeoutMs / 1000} s have passed`));
    });
    const abort = (): void => settle(this.#error("aborted", "the send was aborted"));
    const settle = (error?: MycnetError): void => {
      this.#waiters.delete(sequence);
      timer[Symbol.dispose]();
      signal?.removeEventListener("abort", abort);
      if (error === undefined) resolve();
      else reject(error);
    };
    this.#waiters.set(sequence, settle);
    if (signal?.aborted) abort();
    else signal?.addEventListener("abort", abort);
    return promise;
  }

  /** Calls `release` when a message is handled or given up. If this node stops first, it never does. */
  hold(sequence: number, release: () => void): void {
    this.#waiters.set(sequence, (error) => {
      this.#waiters.delete(sequence);
      if (error?.code !== "closed") release();
    });
  }

  /** Ends all waits, since the receiver is an ephemeral node that is gone. */
  abandon(): void {
    this.#settleBelow(Infinity, () => this.#error("undelivered", "it has not returned"));
  }

  /** Resolves the sends of all sequence numbers below `next`. */
  acknowledged(next: number): void {
    this.#settleBelow(next, () => undefined);
  }

  /** Rejects the send of a message that the receiver's policy has refused. */
  refused(sequence: number): void {
    this.#waiters.get(sequence)?.(this.#error("permission_denied", "its policy has refused it"));
  }

  /** Rejects the sends of all sequence numbers below `next`, which have left the outbox. */
  dropped(next: number): void {
    this.#settleBelow(next, () => this.#error("undelivered", "it was dropped from the outbox"));
  }

  close(): void {
    this.#settleBelow(Infinity, () => this.#error("closed", "this node is stopping or reloading"));
  }

  #settleBelow(next: number, outcome: () => MycnetError | undefined): void {
    for (const [sequence, settle] of this.#waiters) {
      if (sequence >= next) return;
      settle(outcome());
    }
  }

  #error(code: ErrorCode, why: string): CallError {
    const node = this.#node;
    return new CallError(
      code,
      `node "${node}" has not acknowledged the guaranteed message: ${why}`,
      {
        mayHaveRun: true,
        node,
        remedy: "This node is ephemeral, so the message may be lost, or handled later. Send it " +
          "again if its handler tolerates that, or add a job instead.",
      },
    );
  }
}
