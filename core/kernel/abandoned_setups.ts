/** Keeps a plugin from starting while an interrupted `setup` of it still runs. */
import { type Host, raceTimeout } from "./host.ts";
import { orAborted } from "./or_aborted.ts";

/** The setups that the kernel no longer waits for, by instance id. */
export class AbandonedSetups {
  readonly #host: Host;
  readonly #setups = new Map<string, { readonly ended: Promise<void>; readonly untilMs: number }>();

  constructor(host: Host) {
    this.#host = host;
  }

  /** @param untilMs the timeout of the setup, at which it counts as ended. */
  add(id: string, setup: Promise<unknown>, untilMs: number): void {
    const forget = (): void => {
      if (this.#setups.get(id)?.ended === ended) this.#setups.delete(id);
    };
    const ended: Promise<void> = setup.then(forget, forget);
    this.#setups.set(id, { ended, untilMs });
  }

  /** Returns a promise for the end of an instance's setup, or undefined if none runs. */
  endOf(id: string, signal: AbortSignal): Promise<void> | undefined {
    const setup = this.#setups.get(id);
    if (setup === undefined) return undefined;
    const leftMs = setup.untilMs - this.#host.now();
    if (leftMs <= 0) return undefined;
    return raceTimeout(this.#host, leftMs, orAborted(setup.ended, signal), () => {});
  }
}
