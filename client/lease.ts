/** Keeps a stream open at a gateway that needs a new request to check its client's permission. */

/** How often in a row a renewal is tried. A balancer may pass it to other gateways first. */
const maxAttempts = 20;

/** A stream's lease. */
export interface Lease {
  /** Resolves to false if another attempt may succeed. */
  renew(id: string): Promise<boolean>;
  /** Rejects once the stream has ended. */
  pause(ms: number): Promise<unknown>;
}

/**
 * Renews a lease until that fails or its stream ends. The gateway then ends the stream.
 * @param granted the response's header: an id, and the time between renewals in ms.
 */
export async function keepLease(granted: string, { renew, pause }: Lease): Promise<void> {
  const [id, periodMs] = granted.split(" ");
  let failures = 0;
  while (failures < maxAttempts) {
    // The attempts fill most of the time that the lease has left.
    await pause(Number(periodMs) / (failures > 0 ? 2 * maxAttempts : 1));
    failures = await renew(id) ? 0 : failures + 1;
  }
}
