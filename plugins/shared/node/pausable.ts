/** Pauses a plugin's inbound work when the node drains, and while the program restarts. */
import { holders, type Needs, programRestarting, type Scope } from "../../../core/mod.ts";

/** A provider whose handlers end with `pause`. */
export interface Pausable {
  pause(limitMs?: number): Promise<void>;
  resume(): void;
  /** The default limit of `pause`, in ms. */
  readonly drainTimeoutMs: number;
}

/** Has the provider's running handlers finish while they can still use their node. */
export function pauseInStops(
  { host, own, contribute }: Pick<Scope<unknown, Needs>, "host" | "own" | "contribute">,
  provider: Pausable,
): void {
  contribute(holders, {
    stage: "work",
    get drainTimeoutMs(): number {
      return provider.drainTimeoutMs;
    },
    holdings: () => [],
    handOver: ({ timeoutMs }) => provider.pause(timeoutMs),
  });
  own(host.on(programRestarting, ({ ended, waitUntil }) => {
    waitUntil(provider.pause());
    void ended.then(() => provider.resume());
  }));
}
