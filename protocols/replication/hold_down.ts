/**
 * Flap damping for a host of shards.
 *
 * A commit waits for every in-sync copy, so a host that is slow or keeps failing delays all its shards.
 * Such a host stays out of them for a period that doubles with each relapse.
 */
import type { HostState } from "./placement.ts";

const firstHoldMs = 60_000;
const maxHoldMs = 16 * 60_000;
/** The number of failures within `flapWindowMs` at which a host is flapping. */
const flapCount = 3;
const flapWindowMs = 120_000;
/** Shards that drop a host within this time of each other do so for the same failure, in ms. */
const sameFailureMs = 2000;

/** Decides when a host leaves its shards to the others. Times are monotonic, in ms. */
export class HoldDown {
  #cause: string | undefined;
  #isActive = false;
  #untilMs = -Infinity;
  #holdMs = 0;
  #droppedMs = -Infinity;
  #failuresMs: number[] = [];

  /** Why the host stays out, if it does. */
  get reason(): string | undefined {
    return this.#isActive ? this.#cause : undefined;
  }

  /** The host's disk has been slow for a while. */
  handleSlowDisk(nowMs: number): void {
    this.#start(nowMs, "its disk is slow");
  }

  /** The host's copies would use the last free space of its disk. */
  handleFullDisk(nowMs: number): void {
    this.#start(nowMs, "its disk is nearly full");
  }

  /** The host's copies have been much slower than the other copies of their shards for a while. */
  handleSlowCopy(nowMs: number): void {
    this.#start(nowMs, "it is much slower than they are, so check its disk, CPU and network");
  }

  /** The host is running, but a shard has dropped its copy or cannot reach it. */
  handleDropped(nowMs: number): void {
    const isNew = nowMs - this.#droppedMs > sameFailureMs;
    this.#droppedMs = nowMs;
    if (!isNew) return;
    this.#failuresMs = [...this.#failuresMs.filter((it) => nowMs - it < flapWindowMs), nowMs];
    if (this.#failuresMs.length < flapCount) return;
    this.#failuresMs = [];
    this.#start(nowMs, `it was unreachable ${flapCount} times in 2 minutes`);
  }

  /**
   * Updates {@linkcode reason}.
   * @param others the states of the other hosts. They are read only during a hold-down.
   * @param required how many of them must be up for this host to stay out.
   * @param isNeeded returns true if shards need this host anyway, such as for its datacenter.
   */
  handleTick(
    nowMs: number,
    others: Iterable<HostState>,
    required: number,
    isNeeded?: () => boolean,
  ): void {
    if (nowMs >= this.#untilMs) this.#cause = undefined;
    this.#isActive = false;
    if (this.#cause === undefined) return;
    let up = 0;
    let stopping = 0;
    for (const state of others) {
      if (state === "stopping") stopping++;
      if (state === "up" && ++up >= required) break;
    }
    this.#isActive = up >= required && !isNeeded?.();
    // Otherwise, hosts that are all slow would leave and return together on every tick.
    if (!this.#isActive && stopping > 0) this.#cause = undefined;
  }

  #start(nowMs: number, cause: string): void {
    if (this.#cause !== undefined) return;
    const isRelapse = nowMs - this.#untilMs < maxHoldMs;
    this.#holdMs = isRelapse ? Math.min(maxHoldMs, 2 * this.#holdMs) : firstHoldMs;
    this.#untilMs = nowMs + this.#holdMs;
    this.#cause = cause;
  }
}
