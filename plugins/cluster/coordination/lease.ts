/** The holder's view of a lease. It expires by the local clock, independently of the Raft group. */
import { leaseEndMs } from "@mycnet/protocols/coordination";
import {
  abortSafely,
  errorFields,
  type Host,
  LazyTimer,
  type Lease,
  MycnetError,
} from "../../../core/mod.ts";

/** A lease held by this node, whose expiry is tracked by the local clock. */
export class LocalLease implements Lease {
  protected readonly host: Host;
  readonly #ttlMs: number;
  readonly #over = new AbortController();
  readonly #timer: LazyTimer;
  #endMs = -Infinity;

  /** @param sentMs when the request for the lease was sent, which is when its TTL starts. */
  constructor(host: Host, ttlMs: number, sentMs: number) {
    this.host = host;
    this.#ttlMs = ttlMs;
    this.#timer = new LazyTimer(host, () => this.#checkExpiry());
    this.renewed(sentMs);
  }

  get held(): boolean {
    return !this.signal.aborted && this.host.now() < this.#endMs;
  }

  get signal(): AbortSignal {
    return this.#over.signal;
  }

  /** Extends the lease after an acknowledged renewal. @param sentMs when the renewal was sent. */
  renewed(sentMs: number): void {
    this.#endMs = Math.max(this.#endMs, leaseEndMs(sentMs, this.#ttlMs));
    this.#checkExpiry();
  }

  /** Ends the lease locally, because it has expired or may have. */
  end(why: string): void {
    this.#timer[Symbol.dispose]();
    const error = new MycnetError(
      "lease_lost",
      `this node's coordination session was lost: ${why}`,
    );
    abortSafely(this.#over, error, (thrown) => {
      this.host.log.error("Abort listener of a lease threw", errorFields(thrown));
    });
  }

  #checkExpiry(): void {
    if (this.signal.aborted) return;
    if (this.host.now() < this.#endMs) this.#timer.by(this.#endMs);
    else this.end("it could not be renewed in time");
  }
}
