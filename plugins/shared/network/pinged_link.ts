/** Gives the built-in plugins access to a link's pings. */
import type { PeerLink } from "../../../core/mod.ts";

/** A link whose peer may ping it while it is dormant (protocols/link/liveness.ts). */
export interface PingedLink extends PeerLink {
  /**
   * Runs `send` when the next ping arrives, so that the peer is not woken for it. If none is due
   * within `maxDelayMs`, it runs at once. A later call replaces one that waits.
   */
  withNextPong?(maxDelayMs: number, send: () => void): void;
  /** Pings a dormant link at once. */
  wake?(): void;
  /** When something last arrived, in monotonic ms. */
  readonly heardAtMs?: number;
}
