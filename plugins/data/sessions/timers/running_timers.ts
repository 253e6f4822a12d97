/**
 * Lets running session timers finish when the node stops or a plugin restarts. A timer whose shard
 * moved away midway would run a second time on the next primary.
 */
import { type Holder, type Host, raceTimeout } from "../../../../core/mod.ts";
import { type ReloadGate, ReloadGates } from "../../../shared/node/reload_gate.ts";
import { QuiesceState, reportAborted } from "../../../shared/node/running_work.ts";

/** The timers that run on this node, of all types. */
export class RunningTimers {
  readonly #gate: ReloadGate;
  readonly #host: Host;
  /** The function that ends each running timer, and the time at which its handler must end. */
  readonly #running = new Map<() => void, number>();
  readonly #quiescing = new QuiesceState();
  #isStopping = false;
  #onIdle: (() => void) | undefined;

  /**
   * One holder for each stage of a shutdown: `data` starts no more timers, `work` waits for the
   * running ones, and `output` reports those that are cut off. During a leave, timers go on.
   */
  readonly holders: readonly Holder[] = [{
    holdings: () => [],
    handOver: ({ operation }) => {
      if (operation === "stop") this.#isStopping = true;
    },
  }, {
    stage: "work",
    holdings: () => [],
    isBusy: () => this.#running.size > 0,
    quiesce: (signal, wait) => {
      this.#quiescing.add(signal, wait);
      return () =>
        Array.from(this.#running.values(), (untilMs) => ({
          kind: "session timer",
          leftMs: untilMs - this.#host.now(),
        }));
    },
  }, {
    stage: "output",
    holdings: () => [],
    handOver: async ({ operation, timeoutMs }) => {
      // The stop of a drained node skips `data`, although it may have kept shards.
      if (operation !== "stop") return;
      if (!this.#isStopping) await this.#finish(timeoutMs);
      reportAborted(this.#host, [{ kind: "session timer", count: this.#running.size }]);
    },
  }];

  constructor(host: Host) {
    this.#host = host;
    this.#gate = new ReloadGates(host, "background").create();
  }

  /** True while due timers wait for a plugin to restart. */
  get isPaused(): boolean {
    return this.#gate.isHolding;
  }

  /** True once no more timers start here. Their shards' next primaries run them. */
  get isStopping(): boolean {
    return this.#isStopping;
  }

  /** False if a timer with this timeout would prolong the wait of a restart. */
  mayStart(timeoutMs: number): boolean {
    return this.#quiescing.mayStart(timeoutMs);
  }

  /** Counts a timer while `fire` runs, and then until its outcome is committed or lost. */
  async track<T>(
    timeoutMs: number,
    fire: () => Promise<T>,
    committed: () => Promise<unknown>,
  ): Promise<T> {
    const end = (): void => {
      this.#running.delete(end);
      if (this.#running.size === 0) this.#onIdle?.();
    };
    this.#running.set(end, this.#host.now() + timeoutMs);
    try {
      return await this.#gate.run(fire);
    } finally {
      Promise.try(committed).then(end, end);
    }
  }

  async #finish(timeoutMs: number): Promise<void> {
    this.#isStopping = true;
    if (this.#running.size === 0) return;
    const idle = new Promise<void>((resolve) => this.#onIdle = resolve);
    await raceTimeout(this.#host, timeoutMs, idle, () => {});
  }
}
