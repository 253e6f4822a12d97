/** What an outgoing call waits for between its attempts. Most calls never wait. */
import type { Deadline } from "../../../../core/mod.ts";
import type { CallDependencies, CallPlan, ParkedCall } from "./attempts.ts";

/** The timers and listeners of one call. Disposing of it ends them all. */
export class CallWaits implements Disposable {
  /** With `failover: { wait }`: ends the wait for the failed node. A call waits for only one. */
  failoverWait: Deadline | undefined;
  /** The call's entry in the queue for a free place, while it waits there. */
  queued: Disposable | undefined;
  /** The call's place at a link's gate. */
  atGate: Disposable | undefined;
  readonly #deps: CallDependencies;
  readonly #call: ParkedCall;
  #isParked = false;
  #pause: Deadline | undefined;
  #onDirectoryChange: (() => void) | undefined;
  #related: Disposable | undefined;

  constructor(deps: CallDependencies, call: ParkedCall) {
    this.#deps = deps;
    this.#call = call;
  }

  get isPausing(): boolean {
    return this.#pause !== undefined;
  }

  get lacksServer(): boolean {
    return this.#onDirectoryChange !== undefined;
  }

  /** Makes the call fail if this node stops. A call in flight learns that from its link instead. */
  failOnNodeStop(): void {
    if (this.#isParked) return;
    this.#isParked = true;
    this.#deps.parking.enter(this.#call);
  }

  ignoreNodeStop(): void {
    if (!this.#isParked) return;
    this.#isParked = false;
    this.#deps.parking.leave(this.#call);
  }

  /** Calls `resume` after a time, instead of an earlier pause's function. */
  pause(ms: number, resume: () => void): void {
    this.cancelPause();
    this.#pause = this.#deps.deadlines.add(ms, () => {
      this.#pause = undefined;
      resume();
    });
  }

  cancelPause(): void {
    this.#pause?.cancel();
    this.#pause = undefined;
  }

  /** Calls `resume` once no related call is in flight. */
  awaitRelated(key: NonNullable<CallPlan["related"]>, resume: () => void): void {
    this.failOnNodeStop();
    this.#related = this.#deps.related.wait(key, resume);
  }

  /** Calls `check` at each change of the directory. Returns false if too many calls wait. */
  watchDirectory(service: string, check: () => void): boolean {
    this.#onDirectoryChange = check;
    this.failOnNodeStop();
    if (this.#deps.routing.wait(service, check)) return true;
    this.#onDirectoryChange = undefined;
    return false;
  }

  unwatchDirectory(): void {
    if (this.#onDirectoryChange === undefined) return;
    this.#deps.routing.stopWaiting(this.#onDirectoryChange);
    this.#onDirectoryChange = undefined;
  }

  [Symbol.dispose](): void {
    this.ignoreNodeStop();
    this.cancelPause();
    this.failoverWait?.cancel();
    this.atGate?.[Symbol.dispose]();
    this.#related?.[Symbol.dispose]();
    this.queued?.[Symbol.dispose]();
    this.unwatchDirectory();
  }
}
