/**
 * Slow start: a new server's share of the calls grows over a window, while its caches fill and its
 * code is compiled, as in Envoy's slow start mode.
 *
 * The server is hidden from the balancer for a shrinking part of the calls. Lowering its weight
 * instead would move affinity keys, and have no effect on balancers that ignore weights.
 */

/** The part of the calls that a server is offered at first. */
const leastWarmth = 0.1;

/** The slow start of one service on one server. */
export class SlowStart {
  /** The part of the calls that the server is offered, up to 1. */
  warmth = 1;
  #generation = -1;
  #beganMs = 0;

  /** Updates {@linkcode warmth} for a server that takes calls. A new incarnation starts again. */
  update(generation: number, windowMs: number, nowMs: number): void {
    if (generation > this.#generation) {
      this.#generation = generation;
      this.#beganMs = nowMs;
    }
    const ageMs = nowMs - this.#beganMs;
    this.warmth = ageMs >= windowMs ? 1 : Math.max(leastWarmth, ageMs / windowMs);
  }
}

interface Server {
  readonly usage: { readonly slowStart: SlowStart };
}

/** True if the server's slow start has not ended. */
export function isWarming({ usage }: Server): boolean {
  return usage.slowStart.warmth < 1;
}

/**
 * Returns the servers that one call is offered. The warmest is always among them.
 * @param random A number from 0 up to 1.
 */
export function warmEnough<T extends Server>(servers: readonly T[], random: number): T[] {
  const warmest = servers.reduce((most, it) => Math.max(most, it.usage.slowStart.warmth), 0);
  return servers.filter((it) => it.usage.slowStart.warmth >= random * warmest);
}
