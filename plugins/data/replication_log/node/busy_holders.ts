/** Tells a stop of several nodes whether this node's holders have work that still has time. */
import {
  type Holder,
  type Host,
  type LiveEntry,
  type LiveList,
  RateLimitedLogger,
  textOf,
} from "../../../../core/mod.ts";

/** Reads `Holder.isBusy`. It is a holder itself, to learn when the time for work begins. */
export class BusyHolders implements Holder {
  readonly stage = "work";
  readonly #host: Host;
  readonly #holders: LiveList<Holder>;
  readonly #log: RateLimitedLogger;
  #drain: { readonly sinceMs: number; readonly workMs: number } | undefined;

  constructor(host: Host, holders: LiveList<Holder>) {
    this.#host = host;
    this.#holders = holders;
    this.#log = new RateLimitedLogger(host);
  }

  holdings(): [] {
    return [];
  }

  handOver({ workMs }: { readonly workMs: number }): void {
    this.#drain = { sinceMs: this.#host.now(), workMs };
  }

  /** True if any holder is busy. */
  hasWork(): boolean {
    // Every holder is asked, because one may remember what it sees for its later answers.
    const answers = this.#holders.entries().map((it) => this.#ask(it) && this.#hasTime(it.value));
    return answers.includes(true);
  }

  #ask({ plugin, value: holder }: LiveEntry<Holder>): boolean {
    try {
      return holder.isBusy?.() === true;
    } catch (error) {
      const fields = { plugin, reason: textOf(error) };
      this.#log.say("warn", "A plugin's isBusy failed, so it counts as idle", fields, plugin);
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
