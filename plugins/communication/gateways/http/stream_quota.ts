/** A gateway's limit on what clients keep open: response streams, or WebSockets. */
import { FairShareQuota } from "../../../../core/mod.ts";

/** Room for 5,000 pages with five streams each, and for some of them to load again. */
export const defaultMaxStreams = 32_768;

/** The limits of a {@linkcode StreamQuota}. */
export interface StreamLimits {
  /** The maximum number of concurrent calls. */
  readonly maxCalls: number;
  /** The maximum number of open response streams. */
  readonly maxStreams?: number | undefined;
}

/**
 * Gives one client no more streams than it may have calls. A quiet stream is cheap, but one that is
 * not read fills its buffers, so half of `maxStreams` would let one client take gigabytes.
 */
export class StreamQuota extends FairShareQuota {
  readonly #limits: () => StreamLimits;

  constructor(limits: () => StreamLimits) {
    super(() => limits().maxStreams ?? Math.max(defaultMaxStreams, limits().maxCalls));
    this.#limits = limits;
  }

  override fits(client: string, amount = 1): boolean {
    const perClient = Math.ceil(this.#limits().maxCalls / 2);
    return this.of(client) + amount <= perClient && super.fits(client, amount);
  }
}
