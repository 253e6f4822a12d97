/**
 * Tracks whether this node can reach a quorum, by holding a lease.
 *
 * The lease expires when the node cannot renew it, so the minority side of a partition finds out by
 * its own clock.
 */
import { backOff, type Coordination, type Host, type Lease } from "../../../core/mod.ts";

const pauses = { initial: 200, cap: 2000, least: 0.5 };

/** Holds a lease, and acquires a new one whenever it is lost. */
export class KeptLease implements AsyncDisposable {
  readonly #closing = new AbortController();
  readonly #work: Promise<void>;
  #lease: Lease | undefined;

  /** @param changed is called when the lease is acquired or lost. It must not throw. */
  constructor(
    host: Host,
    engine: Coordination,
    changed: (isHeld: boolean) => void = () => {},
  ) {
    this.#work = this.#keep(host, engine, changed);
  }

  /** True while the lease is certain to be valid. */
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
