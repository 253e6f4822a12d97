/** Runs refreshes. No caller waits for them, so the plugin must bound, report and finish them. */
import { detached, type HealthReport, type Holder } from "@mycnet/runtime/plugin";
import type { CacheScope } from "./config.ts";

/** How long health reports a failure. */
const reportMs = 60_000;

export class Refresher {
  readonly #scope: CacheScope;
  readonly #running = new Set<Promise<void>>();
  #isDraining = false;
  #failure: { readonly reason: string; readonly atMs: number } | undefined;

  constructor(scope: CacheScope) {
    this.#scope = scope;
  }

  /** Makes a stop wait for the running refreshes, and keeps the cluster in service for them. */
  readonly holder: Holder = {
    stage: "work",
    holdings: () => [],
    isBusy: () => this.#running.size > 0,
    handOver: async () => {
      this.#isDraining = true;
      await Promise.all(this.#running);
    },
  };

  /** Starts a refresh, or returns false if this node has no room for one. */
  tryStart(cache: string, timeoutMs: number, refresh: (signal: AbortSignal) => Promise<void>) {
    if (this.#isDraining || this.#running.size >= this.#scope.config.maxRefreshes) return false;
    // Otherwise its calls would share the deadline of the `get` that has started it.
    const run = detached(() => this.#runWithin(timeoutMs, refresh))
      .catch((error) => this.#report(cache, error))
      .finally(() => this.#running.delete(run));
    this.#running.add(run);
    return true;
  }

  health(): HealthReport {
    const failure = this.#failure;
    if (!failure || this.#scope.host.now() - failure.atMs > reportMs) return { status: "healthy" };
    return { status: "degraded", reason: failure.reason, allowsDeploy: true };
  }

  /** Ends in time even if `refresh` ignores its signal. */
  async #runWithin(timeoutMs: number, refresh: (signal: AbortSignal) => Promise<void>) {
    const ended = new AbortController();
    const signal = AbortSignal.any([ended.signal, this.#scope.signal]);
    const timeout = this.#scope.host.sleep(timeoutMs, signal).then(() => {
      throw new Error(`timed out after ${timeoutMs} ms`);
    });
    try {
      await Promise.race([refresh(signal), timeout]);
    } finally {
      ended.abort();
    }
  }

  #report(cache: string, error: unknown): void {
    const { host, signal } = this.#scope;
    if (signal.aborted) return;
    const reason = `"${cache}" returns old values, because a refresh failed: ${error}`;
    this.#failure = { reason, atMs: host.now() };
    host.log.warn("A refresh failed", { cache, error: String(error) });
  }
}
