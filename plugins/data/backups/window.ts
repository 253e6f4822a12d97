/**
 * A congestion window for blocks. Without it, they queue on a slow network ahead of the renewals of
 * the run's lease, and the run loses its lock.
 */
import type { Host } from "../../../core/mod.ts";
import { blockBytes } from "../../shared/backup/blocks.ts";

/** A block that takes longer than this halves the window, in ms. */
const slowMs = 1000;
const maxBytes = 16 * 1024 * 1024;

/** Limits the bytes in flight to about what the cluster moves in a second. */
export class CongestionWindow {
  readonly #host: Pick<Host, "now">;
  #limit = blockBytes;
  #inFlight = 0;
  #failure: { readonly error: unknown } | undefined;
  #freed = Promise.withResolvers<void>();

  constructor(host: Pick<Host, "now">) {
    this.#host = host;
  }

  /** Runs `work` once there is room for its bytes, or nothing else is in flight. */
  async run<T>(bytes: number, work: () => Promise<T>): Promise<T> {
    while (this.#inFlight > 0 && this.#inFlight + bytes > this.#limit) await this.#freed.promise;
    // The run has failed, so the waiting blocks need not wait for their own timeouts.
    if (this.#failure !== undefined) throw this.#failure.error;
    this.#inFlight += bytes;
    const startMs = this.#host.now();
    try {
      return await work();
    } catch (error) {
      this.#failure ??= { error };
      throw error;
    } finally {
      const limit = this.#host.now() - startMs > slowMs ? this.#limit / 2 : this.#limit + bytes;
      this.#limit = Math.max(blockBytes, Math.min(maxBytes, limit));
      this.#inFlight -= bytes;
      this.#freed.resolve();
      this.#freed = Promise.withResolvers();
    }
  }
}

/** Estimates the encoded size of nested arrays. */
export function sizeOf(value: unknown): number {
  if (Array.isArray(value)) return value.reduce((sum, it) => sum + sizeOf(it), 0);
  return typeof value === "string" || value instanceof Uint8Array ? value.length : 8;
}
