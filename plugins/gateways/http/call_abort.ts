/** Aborting a gateway call without the cost of an event listener, which is slow in Deno 2.9. */
import { directAbort, type DirectSignal } from "../../../core/kit/within.ts";

/** An abort controller that calls one `onAbort` listener directly. Further ones use the event. */
export class CallAbortController {
  readonly #controller = new AbortController();
  readonly signal: DirectSignal = this.#controller.signal;
  #listener: DirectListener | undefined;

  constructor() {
    this.signal[directAbort] = this;
  }

  listen(run: () => void): Disposable | undefined {
    return this.#listener?.run === undefined ? this.#listener = new DirectListener(run) : undefined;
  }

  abort(reason: unknown): void {
    if (this.signal.aborted) return;
    this.#controller.abort(reason);
    this.#listener?.run?.();
  }
}

class DirectListener implements Disposable {
  run: (() => void) | undefined;

  constructor(run: () => void) {
    this.run = run;
  }

  [Symbol.dispose](): void {
    this.run = undefined;
  }
}
