/** Health checks for spores that cannot converge: a full table, or a timestamp in the future. */
import { sporeChanged, sporeRefused, type Spores } from "../../core/contracts/spores.ts";
import type { HealthReport } from "../../core/contracts/telemetry.ts";
import type { Host } from "../../core/kernel/host.ts";

/**
 * How long a full table is reported. While it stays full, anti-entropy triggers the refusal again.
 */
const fullMs = 60_000;

/** Reports why this node's values differ from other nodes' when gossip cannot repair them. */
export class Divergence implements Disposable {
  readonly #spores: Spores;
  readonly #stop = new DisposableStack();
  #full: { reason: string; atMs: number } | undefined;
  /** An upper bound on the clocks of all values, so that the table is rarely searched. */
  #latest = 0;

  constructor(host: Host, spores: Spores) {
    this.#spores = spores;
    this.#stop.use(host.on(sporeRefused, ({ check, reason }) => {
      if (check === "room") this.#full = { reason, atMs: host.now() };
    }));
    this.#stop.use(host.on(sporeChanged, ({ held: { spore: { kind, clock } } }) => {
      if (kind === "store") this.#latest = Math.max(this.#latest, clock);
    }));
  }

  /** @param maxSkewMs How far ahead of their clocks other nodes accept a timestamp. */
  health(maxSkewMs: number): HealthReport {
    const reason = this.#capacityProblem() ?? this.#clockProblem(maxSkewMs);
    return reason === undefined ? { status: "healthy" } : { status: "degraded", reason };
  }

  [Symbol.dispose](): void {
    this.#stop.dispose();
  }

  #capacityProblem(): string | undefined {
    const full = this.#full;
    if (full === undefined || this.#spores.now.monotonicMs - full.atMs > fullMs) return undefined;
    return `${full.reason}: raise maxRecords and maxBytes in plugins.spores`;
  }

  /**
   * Reports a value dated in the future. It is not re-dated: if the current clock is the wrong one,
   * that would lose the write.
   */
  #clockProblem(maxSkewMs: number): string | undefined {
    const { table, now: { wallMs } } = this.#spores;
    const limit = (wallMs + maxSkewMs) * 1000;
    if (this.#latest <= limit) return undefined;
    for (const { spore: { kind, subject, clock } } of table.tier("latent").values()) {
      if (kind !== "store" || clock <= limit) continue;
      const minutes = Math.round((clock / 1000 - wallMs) / 60_000);
      return `the value ${subject} has a timestamp ${minutes} minutes ahead of this machine's ` +
        "clock: correct the clock or, if it is right, write the value again on this node";
    }
    this.#latest = limit;
    return undefined;
  }
}
