/**
 * Tells joint_stop.ts whether this node still runs work that needs the cluster.
 *
 * A _holder_ is a plugin's registration of work or data that a drain must hand over, such as
 * running jobs. A busy holder counts only until its time in the drain is up.
 */
import {
  type Holder,
  type Host,
  type LiveEntry,
  type LiveList,
  RateLimitedLogger,
  textOf,
} from "../../../../core/mod.ts";

/** The arguments with which a drain calls the holders of its `work` stage. */
interface WorkRequest {
  readonly workMs: number;
  /** True if the drain was given a timeout, which replaces those of the holders. */
  readonly isExplicit?: boolean | undefined;
}

/** Polls the node's holders. It is a holder itself only to learn when a drain begins. */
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

  /** True if any holder is busy and still has time. */
  hasWork(): boolean {
    // Every holder is asked, because one may remember what it sees for its later answers.
    const answers = this.#holders.entries().map((it) =>
      this.#callHolder(it, "isBusy") && this.#hasTime(it.value)
    );
    return answers.includes(true);
  }

  /** True if any holder says that other nodes' work needs this node. */
  isNeeded(): boolean {
    return this.#holders.entries().some((it) =>
      it.value !== this && this.#callHolder(it, "isNeeded")
    );
  }

  /** True if a busy holder is still within its own timeout, which is longer than the node's. */
  hasLongWork(): boolean {
    const drain = this.#drain;
    if (drain === undefined || drain.isExplicit) return false;
    return this.#holders.entries().some((it) => {
      const { stage = "data", drainTimeoutMs = 0 } = it.value;
      const isLong = stage !== "data" && drainTimeoutMs > drain.workMs;
      return isLong && this.#hasTime(it.value) && this.#callHolder(it, "isBusy");
    });
  }

  /** Calls one of a holder's two methods. One that is absent or throws counts as false. */
  #callHolder(
    { plugin, value: holder }: LiveEntry<Holder>,
    method: "isBusy" | "isNeeded",
  ): boolean {
    try {
      return holder[method]?.() === true;
    } catch (error) {
      const fields = { plugin, reason: textOf(error) };
      this.#log.say("warn", `A plugin's ${method} failed, so it counts as idle`, fields, plugin);
      return false;
    }
  }

  #hasTime({ stage = "data", drainTimeoutMs = 0 }: Holder): boolean {
    // Work on data has no limit here. The nodes that wait for it apply their own.
    if (this.#drain === undefined || stage === "data") return true;
    const { sinceMs, workMs } = this.#drain;
    return this.#host.now() - sinceMs < Math.max(workMs, drainTimeoutMs);
  }
}
