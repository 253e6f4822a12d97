/** Notices when a full node cannot reach a quorum. */
import { type HealthReport, type Host, quorumChanged } from "../../../../core/mod.ts";

/** How long a node waits for a new lease before it checks for unreachable voters, in ms. */
const quorumCheckMs = 2000;
/** How long a node has for its first lease before health names the missing voters, in ms. */
const firstLeaseMs = 10_000;
/** How long a node may be without a lease before that is an outage. An election takes less, in ms. */
const outageMs = 5000;

/**
 * Reports when this node loses and regains contact with a quorum. A lease also ends after a
 * recovery or a process pause, so a partition is reported only if the loss lasts and a voter is
 * unreachable.
 */
export class QuorumMonitor implements Disposable {
  readonly #host: Host;
  readonly #missing: () => readonly string[];
  readonly #startedMs: number;
  /** Undefined until the first lease. */
  #isLost: boolean | undefined;
  /** From when the lack of a lease is an outage; infinite while one is held. */
  #outageFromMs: number;
  #isReported = false;
  #checkTimer: Disposable | undefined;

  constructor(host: Host, missing: () => readonly string[]) {
    this.#host = host;
    this.#missing = missing;
    this.#startedMs = host.now();
    this.#outageFromMs = this.#startedMs + firstLeaseMs + outageMs;
  }

  changed(isHeld: boolean): void {
    this.#isLost = !isHeld;
    this.#outageFromMs = isHeld ? Infinity : this.#host.now() + outageMs;
    this.#checkTimer?.[Symbol.dispose]();
    if (isHeld) return this.#report([]);
    this.#checkTimer = this.#host.every(quorumCheckMs, () => {
      if (!this.#isReported) this.#report(this.#missing());
    });
  }

  [Symbol.dispose](): void {
    this.#checkTimer?.[Symbol.dispose]();
  }

  #report(missing: readonly string[]): void {
    const isPartitioned = missing.length > 0;
    if (isPartitioned !== this.#isReported) {
      this.#host.emit(quorumChanged, { reached: !isPartitioned, missing });
    }
    this.#isReported = isPartitioned;
  }

  health(): HealthReport {
    const isOverdue = () =>
      this.#host.now() - this.#startedMs >= firstLeaseMs && this.#missing().length > 0;
    if (!(this.#isLost ?? isOverdue())) return { status: "healthy" };
    const who = this.#missing().join(", ");
    const why = who === "" ? "the Raft group has no leader" : `cannot reach the voters ${who}`;
    const reason = `consensus is unavailable on this node: ${why}`;
    return this.markOutage({ status: "degraded", reason });
  }

  /** Marks a problem of the Raft group as an outage, if this node has long been without a lease. */
  markOutage(report: HealthReport): HealthReport {
    const isOutage = report.status !== "healthy" && this.#host.now() >= this.#outageFromMs;
    return isOutage ? { ...report, refusesWrites: true } : report;
  }
}
