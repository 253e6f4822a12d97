/** The part of session timers in a stop. A timer that loses its shard midway would run again. */
import { type Holder, type Host, raceTimeout } from "../../../../core/mod.ts";
import { type ReloadGate, ReloadGates } from "../../../shared/node/reload_gate.ts";

/** The timers that run on this node, of all types. */
export class RunningTimers {
  readonly #gate: ReloadGate;
  readonly #host: Host;
  #count = 0;
  #isStopping = false;
  #onIdle: (() => void) | undefined;

  /** Neither `data` nor `output` is told `stop` in a leave: timers go on while shards move. */
  readonly holders: readonly Holder[] = [{
    holdings: () => [],
    handOver: ({ operation }) => {
      if (operation === "stop") this.#isStopping = true;
    },
  }, {
    stage: "work",
    holdings: () => [],
    isBusy: () => this.#count > 0,
  }, {
    stage: "output",
    holdings: () => [],
    handOver: async ({ operation, timeoutMs }) => {
      // The stop of a drained node skips `data`, although it may have kept shards.
      if (operation === "stop" && !this.#isStopping) await this.#finish(timeoutMs);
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

  /** True once due timers are left to their shard's next primary. */
  get isStopping(): boolean {
    return this.#isStopping;
  }

  /** Counts a timer while `fire` runs, and then until its outcome is committed or lost. */
  async track<T>(fire: () => Promise<T>, committed: () => Promise<unknown>): Promise<T> {
    const end = (): void => {
      this.#count--;
      if (this.#count === 0) this.#onIdle?.();
    };
    this.#count++;
    try {
      return await this.#gate.run(fire);
    } finally {
      Promise.try(committed).then(end, end);
    }
  }

  async #finish(timeoutMs: number): Promise<void> {
    this.#isStopping = true;
    if (this.#count === 0) return;
    const idle = new Promise<void>((resolve) => this.#onIdle = resolve);
    await raceTimeout(this.#host, timeoutMs, idle, () => {});
  }
}
