/**
 * Whether this node is in touch with the majority of its cluster.
 *
 * That is what a lease means: it ends when the node has not reached the group for as long as that waits
 * for it. So a side of a split cluster that cannot decide anything knows it by then, by its own clock.
 */
import type { Coordination, Lease } from "../../../core/contracts/coordination.ts";
import type { Host } from "../../../core/kernel/host.ts";
import { backOff } from "../../../core/kit/time.ts";

const pauses = { initial: 200, cap: 2000, least: 0.5 };

/** Keeps a lease for as long as the group can be reached, and begins another when it can be again. */
export class KeptLease implements AsyncDisposable {
  readonly #closing = new AbortController();
  readonly #work: Promise<void>;
  #lease: Lease | undefined;

  /** @param changed is told when there is a lease, and when it was lost; it must not throw. */
  constructor(
    host: Host,
    engine: Coordination,
    changed: (isHeld: boolean) => void = () => {},
  ) {
    this.#work = this.#keep(host, engine, changed);
  }

  /** True while this node is in touch for certain. */
  get held(): boolean {
    return this.#lease?.held ?? false;
  }

  async [Symbol.asyncDispose](): Promise<void> {
    this.#closing.abort();
    await this.#work;
  }

  async #keep(host: Host, engine: Coordination, changed: (isHeld: boolean) => void): Promise<void> {
    const { signal } = this.#closing;
    for (let failures = 0; !signal.aborted; failures++) {
      const lease = await engine.lease({ signal }).catch(() => undefined);
      if (lease !== undefined) {
        this.#lease = lease;
        failures = 0;
        changed(true);
        const ended = AbortSignal.any([signal, lease.signal]);
        if (!ended.aborted) {
          await new Promise((end) => ended.addEventListener("abort", end, { once: true }));
        }
        if (!signal.aborted) changed(false);
      }
      await backOff(host, pauses, failures, signal);
    }
  }
}
