/** Presents the `pause` of a contract as a holder, so that any provider of it stops in order. */
import type { AdaptedHolder, StageRequest } from "./stages.ts";

/** When the `pause` of a provider that does not tell its timeout counts as hung, in ms. */
const unknownTimeoutMs = 60_000;

/** A provider whose handlers end with `pause`. */
export interface Pausable {
  pause(limitMs?: number): Promise<void>;
  /** The default limit of `pause`, in ms. Only the built-in providers have it. */
  readonly drainTimeoutMs?: number;
}

/** Returns the holder for a provider. @param plugin the provider's id. */
export function pauseHolder(provider: Pausable, plugin: string): AdaptedHolder {
  return {
    plugin,
    stage: "work",
    get drainTimeoutMs(): number {
      return provider.drainTimeoutMs ?? unknownTimeoutMs;
    },
    holdings: () => [],
    handOver: ({ timeoutMs, isExplicit }: StageRequest) =>
      provider.pause(isExplicit ? timeoutMs : undefined),
  };
}
