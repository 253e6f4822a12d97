/**
 * Schedules the passes that return the space of deleted rows. It has a timer only while rows change
 * and shortly after, so an idle node does no work.
 */
import {
  backgroundSlackMs,
  errorFields,
  type Host,
  withoutCallContext,
} from "../../../../../core/mod.ts";

/** The pause between two passes, in ms. It doubles after each failure, up to `maxPauseMs`. */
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
