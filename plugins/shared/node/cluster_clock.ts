/**
 * The time on which most nodes agree. What cannot be undone follows it: expiry, timers, delays and
 * retention. So one wrong clock deletes nothing.
 */
import { type Host, type Slot, slot } from "../../../core/mod.ts";

/** What a comparison with other nodes' clocks has found. */
export interface ClockCheck {
  /** How far this node's clock is ahead of the majority's, in ms. 0 unless it is known to be wrong. */
  readonly errorMs: number;
  /** True while clocks differ without a majority, or while no linked node has told its time. */
  readonly isUncertain: boolean;
  /**
   * Returns the time on which the nodes have last agreed, plus the time that has passed since. Unlike
   * `errorMs`, it follows no step of this node's clock before the others have confirmed it.
   */
  agreedTime(): number;
  /**
   * False until this node has compared its clock with another's, which it then starts. It is true on a
   * node that is alone, and if no other has answered for 10 s.
   */
  confirm(): boolean;
}

/** The slot to which the node's comparison is contributed. Clients have none. */
export const clockChecks: Slot<ClockCheck> = slot("mycnet.clock_checks");

/** Returns a plugin's host with the {@linkcode ClockCheck.agreedTime} as its wall time. */
export function withAgreedTime(host: Host, clock: ClusterClock): Host {
  return { ...host, wallTime: () => clock.agreedTime() };
}

/** This node's wall clock, corrected if the other nodes outvote it. */
export class ClusterClock {
  readonly #host: Pick<Host, "wallTime">;
  readonly #checks: Iterable<ClockCheck>;

  constructor(host: Pick<Host, "wallTime">, checks: Iterable<ClockCheck>) {
    this.#host = host;
    this.#checks = checks;
  }

  /** Returns the time in ms since the epoch. */
  now(): number {
    const [check] = this.#checks;
    return this.#host.wallTime() - (check?.errorMs ?? 0);
  }

  /** See {@linkcode ClockCheck.agreedTime}. Use it for what cannot be undone, such as a deletion. */
  agreedTime(): number {
    const [check] = this.#checks;
    return check?.agreedTime() ?? this.#host.wallTime();
  }

  /** See {@linkcode ClockCheck.confirm}. */
  confirm(): boolean {
    const [check] = this.#checks;
    return check?.confirm() ?? true;
  }

  /** See {@linkcode ClockCheck.isUncertain}. */
  get isUncertain(): boolean {
    const [check] = this.#checks;
    return check?.isUncertain ?? false;
  }
}
