/** Decides when a database shrinks. It has a timer only while rows change, and shortly after. */
import {
  backgroundSlackMs,
  errorFields,
  type Host,
  withoutCallContext,
} from "../../../../../core/mod.ts";

const pauseMs = 10_000;
const maxPauseMs = 60 * 60_000;

/** Runs `shrink` periodically during changes, and once more when they have stopped. */
export class Shrinker implements Disposable {
  readonly #host: Host;
  readonly #shrink: (isIdle: boolean) => Promise<void>;
  #timer: Disposable | undefined;
  #pauseMs = pauseMs;
  #hasChanged = false;
  #isStopped = false;

  constructor(host: Host, shrink: (isIdle: boolean) => Promise<void>) {
    this.#host = host;
    this.#shrink = shrink;
  }

  /** Notes a change. It is cheap enough to call for each one. */
  readonly changed = (): void => {
    this.#hasChanged = true;
    if (this.#timer === undefined) this.#schedule();
  };

  [Symbol.dispose](): void {
    this.#isStopped = true;
    this.#timer?.[Symbol.dispose]();
  }

  #schedule(): void {
    if (this.#isStopped) return;
    this.#timer = withoutCallContext(() =>
      this.#host.after(this.#pauseMs, () => void this.#run(), backgroundSlackMs)
    );
  }

  async #run(): Promise<void> {
    const isIdle = !this.#hasChanged;
    this.#hasChanged = false;
    try {
      await this.#shrink(isIdle);
      this.#pauseMs = pauseMs;
      if (isIdle && !this.#hasChanged) {
        this.#timer = undefined;
        return;
      }
    } catch (error) {
      if (this.#isStopped) return;
      this.#pauseMs = Math.min(maxPauseMs, 2 * this.#pauseMs);
      this.#host.log.warn("Could not shrink the session database; retrying.", errorFields(error));
    }
    this.#schedule();
  }
}
