/** Tells a stop of several nodes whether this node's holders have work that still has time. */
import {
  type Holder,
  type Host,
  type LiveEntry,
  type LiveList,
  RateLimitedLogger,
  textOf,
} from "../../../../core/mod.ts";

/** What the `work` stage tells its holders. */
interface WorkRequest {
  readonly workMs: number;
  /** True if the drain was given a timeout, which replaces those of the holders. */
  readonly isExplicit?: boolean | undefined;
}

/** Reads `Holder.isBusy`. It is a holder itself, to learn when the time for work begins. */
export class BusyHolders implements Holder {
  readonly stage = "work";
  readonly #host: Host;
  readonly #holders: LiveList<Holder>;
  readonly #log: RateLimitedLogger;
  #drain: (WorkRequest & { readonly sinceMs: number }) | undefined;

  constructor(host: Host, holders: LiveList<Holder>) {
    this.#host = host;
    this.#holders = holders;
    this.#log = new RateLimitedLogger(host);
  }

  holdings(): [] {
    return [];
  }

  handOver({ workMs, isExplicit }: WorkRequest): void {
    this.#drain = { sinceMs: this.#host.now(), workMs, isExplicit };
  }

  /** True if any holder is busy. */
  hasWork(): boolean {
    // Every holder is asked, because one may remember what it sees for its later answers.
    const answers = this.#holders.entries().map((it) => this.#ask(it) && this.#hasTime(it.value));
    return answers.includes(true);
  }

  /** True if any holder is needed. See `Holder.isNeeded`. */
  isNeeded(): boolean {
    return this.#holders.entries().some((it) => it.value !== this && this.#ask(it, "isNeeded"));
  }

  /** True if a busy holder has a longer timeout than the node's, and that has not passed. */
  hasLongWork(): boolean {
    const drain = this.#drain;
    if (drain === undefined || drain.isExplicit) return false;
    return this.#holders.entries().some((it) => {
      const { stage = "data", drainTimeoutMs = 0 } = it.value;
      const isLong = stage !== "data" && drainTimeoutMs > drain.workMs;
      return isLong && this.#hasTime(it.value) && this.#ask(it);
    });
  }

  #ask(
    { plugin, value: holder }: LiveEntry<Holder>,
    question: "isBusy" | "isNeeded" = "isBusy",
  ): boolean {
    try {
      return holder[question]?.() === true;
    } catch (error) {
      const fields = { plugin, reason: textOf(error) };
      this.#log.say("warn", `A plugin's ${question} failed, so it counts as idle`, fields, plugin);
      return false;
    }
  }

  #hasTime({ stage = "data", drainTimeoutMs = 0 }: Holder): boolean {
    // Work on data is handed back after its timeout. Those who wait for it set the limit.
    if (this.#drain === undefined || stage === "data") return true;
    const { sinceMs, workMs } = this.#drain;
    return this.#host.now() - sinceMs < Math.max(workMs, drainTimeoutMs);
  }
}
