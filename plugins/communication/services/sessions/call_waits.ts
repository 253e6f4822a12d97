/**
 * What an outgoing session call waits for between two attempts: a backoff pause, room on a congested
 * link, or its place at a link's gate.
 *
 * Most calls are answered at their first attempt, so a call creates this object only when it waits.
 */
import { backoffMs, type CallGate, type Deadline, type PeerLink } from "../../../../core/mod.ts";
import type { CallDependencies } from "../caller/attempts.ts";

const backoff = { initial: 10, cap: 200, least: 0.5 };

/** The waits of one call, and their cause. */
export class CallWaits {
  /** Why the latest attempt failed or could not be made. A timeout reports it. */
  problem: string | undefined;
  /** True if the owner has said that the shard is moving to a newer host. A timeout reports that. */
  awaitsNewerHost = false;
  /** Since when the routes have shown the call's shard as lost. */
  shardLostAtMs: number | undefined;
  readonly #deps: CallDependencies;
  #pause: Deadline | undefined;
  #finishedPauses = 0;
  #awaitsRoom = false;
  #gated: { readonly gate: CallGate; readonly place: Disposable } | undefined;

  constructor(deps: CallDependencies) {
    this.#deps = deps;
  }

  /** Replaces the current wait with a pause of exponential backoff. */
  pause(problem: string | undefined, resume: () => void): void {
    this.problem = problem;
    this.cancel();
    const pauseMs = backoffMs(backoff, this.#finishedPauses, this.#deps.host.random());
    // Only a finished pause lengthens the next. In a failover, each change of the routes ends one.
    this.#pause = this.#deps.deadlines.add(pauseMs, () => {
      this.#finishedPauses++;
      resume();
    });
  }

  resetBackoff(): void {
    this.#finishedPauses = 0;
  }

  /** Calls `resume` when a congested link has room. This runs beside a pause. */
  awaitRoom(link: PeerLink, resume: () => void): void {
    if (this.#awaitsRoom) return;
    this.#awaitsRoom = true;
    link.writable().then(() => {
      this.#awaitsRoom = false;
      resume();
    }, () => {
      this.#awaitsRoom = false;
    });
  }

  isAtGate(gate: CallGate): boolean {
    return this.#gated?.gate === gate;
  }

  /** Records the call's place in the queue of a gate. */
  enteredGate(gate: CallGate, place: Disposable): void {
    this.#gated = { gate, place };
  }

  /** Records that the gate has let the call through. */
  passedGate(): void {
    this.#gated = undefined;
  }

  leaveGate(): void {
    this.#gated?.place[Symbol.dispose]();
    this.#gated = undefined;
  }

  /** Ends the pause, and gives up the place at a gate. */
  cancel(): void {
    this.#pause?.cancel();
    this.leaveGate();
  }
}
