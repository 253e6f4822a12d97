/**
 * Handshake timeouts that adapt to overload.
 *
 * An overloaded node may need longer for every handshake than the timeout allows. With a fixed
 * timeout it would then start handshakes forever and finish none. The number of pending handshakes
 * has its own limit (listening.ts).
 */
import { type Host, MycnetError, slowdownOf } from "../../../core/mod.ts";

/** The factor by which a timeout grows after a handshake was too slow. */
export const slowHandshakeFactor = 4;
/** How long the longer timeout applies, in ms. */
const slowForMs = 60_000;

/** The timeout of a dial whose connection was accepted: the machine is up, but the node is slow. */
export class SlowHandshakeError extends MycnetError {
  readonly isSlowHandshake = true;

  constructor(message: string) {
    super("timeout", message);
  }
}

/** True for a {@linkcode SlowHandshakeError}, also from another copy of the runtime. */
export function isSlowHandshake(error: unknown): boolean {
  return (error as Partial<SlowHandshakeError> | null | undefined)?.isSlowHandshake === true;
}

/** Lengthens a timeout for a while after a handshake has timed out, and by the host's slowdown. */
export class HandshakeTimeout {
  readonly #host: Pick<Host, "now" | "slowdown">;
  #slowUntilMs = -Infinity;

  constructor(host: Pick<Host, "now" | "slowdown">) {
    this.#host = host;
  }

  /** Returns the timeout for a handshake that starts now. */
  of(configuredMs: number): number {
    const factor = this.#host.now() < this.#slowUntilMs ? slowHandshakeFactor : 1;
    return Math.max(factor, slowdownOf(this.#host)) * configuredMs;
  }

  /** Records that a handshake has timed out. */
  expired(): void {
    this.#slowUntilMs = this.#host.now() + slowForMs;
  }
}
