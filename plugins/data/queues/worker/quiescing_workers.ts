/**
 * Decides which workers stop taking jobs while their node _quiesces_: finishes its work for a
 * restart.
 *
 * Such a node should take no new jobs. But its running calls and jobs may await the result of a job
 * that no other node can run, and would then never finish. So a queue's only worker goes on while
 * its own node awaits a result of that queue.
 */
import { anySignal, type RestartWait } from "../../../../core/mod.ts";
import { QuiesceState } from "../../../shared/node/running_work.ts";
import type { Connection } from "../requests/connection.ts";

/** How often a queue is asked for its other workers, in ms. */
const checkMs = 1000;

/** The workers of one node, while it quiesces. */
export class QuiescingWorkers {
  readonly #connection: Connection;
  readonly #node: string;
  readonly #state = new QuiesceState();
  /** The queues that only this node works on. */
  readonly #soleQueues = new Set<string>();

  constructor(connection: Connection, node: string) {
    this.#connection = connection;
    this.#node = node;
  }

  /** True if the workers of a queue must take no jobs. */
  holdsBack(queue: string): boolean {
    if (!this.#state.isActive) return false;
    const isNeededHere = this.#soleQueues.has(queue) && this.#connection.awaitedQueues.has(queue);
    return !isNeededHere;
  }

  /** Holds the workers of these queues back until the signal aborts. */
  begin(queues: readonly string[], signal: AbortSignal, wait: RestartWait): void {
    this.#state.add(signal, wait);
    const ends = anySignal(signal, this.#connection.signal);
    for (const queue of new Set(queues)) void this.#followWorkers(queue, ends);
  }

  async #followWorkers(queue: string, signal: AbortSignal): Promise<void> {
    const connection = this.#connection;
    while (!signal.aborted) {
      const status = await connection.request(queue, "status", null, { signal }).catch(() =>
        undefined
      );
      if (status?.workers.every((it) => it === this.#node)) this.#soleQueues.add(queue);
      else this.#soleQueues.delete(queue);
      await connection.host.sleep(checkMs, signal).catch(() => {});
    }
  }
}
