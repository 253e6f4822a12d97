/** Health checks for spores that cannot converge: a full table, a wrong clock, unequal policies. */
import {
  type HealthReport,
  type Host,
  sporeChanged,
  sporeRefused,
  type Spores,
} from "../../core/mod.ts";

/** How long a refusal is reported. While its cause lasts, anti-entropy repeats it. */
const refusalMs = 60_000;

/** What to do about a value that a peer holds and this node refuses, by the failed check. */
const remedies: Readonly<Record<string, string>> = {
  temporal: "correct the wrong clock, and write the value again on that node",
  trust: "give every node the same plugins.policy",
};

interface Problem {
  readonly reason: string;
  readonly atMs: number;
}

/** Names a value by its store. Health names no key. */
function labelOf(subject: string): string {
  return `a value of the store "${subject.split("/", 1)[0]}"`;
}

/** Reports why this node's values differ from other nodes' when gossip cannot repair them. */
export class Divergence implements Disposable {
  readonly #spores: Spores;
  readonly #stop = new DisposableStack();
  #full: Problem | undefined;
  #refused: Problem & { readonly key: string } | undefined;
  /** An upper bound on the clocks of all values, so that the table is rarely searched. */
  #latest = 0;

  constructor(host: Host, spores: Spores) {
    this.#spores = spores;
    this.#stop.use(host.on(sporeRefused, ({ key, check, reason, from, isFault }) => {
      if (check === "room") {
        const problem = `${reason}: raise maxRecords and maxBytes in plugins.spores`;
        this.#full = { reason: problem, atMs: host.now() };
      }
      if (isFault || !key.startsWith("store/") || !(check in remedies)) return;
      const value = labelOf(key.slice("store/".length));
      const problem = `this node refuses ${value} from ${from} (${reason}): ${remedies[check]}`;
      this.#refused = { key, reason: problem, atMs: host.now() };
    }));
    this.#stop.use(host.on(sporeChanged, ({ held: { spore: { key, kind, clock } } }) => {
      if (key === this.#refused?.key) this.#refused = undefined;
      if (kind === "store") this.#latest = Math.max(this.#latest, clock);
    }));
  }

  /** @param maxSkewMs How far ahead of their clocks other nodes accept a timestamp. */
  health(maxSkewMs: number): HealthReport {
    const reason = this.#recent(this.#full) ?? this.#clockProblem(maxSkewMs) ??
      this.#recent(this.#refused);
    return reason === undefined ? { status: "healthy" } : { status: "degraded", reason };
  }

  [Symbol.dispose](): void {
    this.#stop.dispose();
  }

  #recent(problem: Problem | undefined): string | undefined {
    if (problem === undefined) return undefined;
    return this.#spores.now.monotonicMs - problem.atMs > refusalMs ? undefined : problem.reason;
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
      return `${labelOf(subject)} has a timestamp ${minutes} minutes ahead of this machine's ` +
        "clock: correct the clock or, if it is right, write the value again on this node";
    }
    this.#latest = limit;
    return undefined;
  }
}
