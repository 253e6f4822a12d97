/**
 * The pages that a primary's image has and its backup lacks.
 *
 * Every checkpoint of a region carries them all. Otherwise a backup that was filled from the image
 * could count as complete with half of an update.
 */
import type { Host } from "../../../core/mod.ts";
import type { Leadership } from "./leadership.ts";

/** How often a waiting checkpoint checks whether the backup has room again, in ms. */
const roomCheckMs = 10;

/** Takes the checkpoints of one leadership. */
export class UnsentPages {
  readonly #host: Host;
  readonly #primary: Leadership;
  readonly #pages = new Set<number>();
  /** Settles when the latest checkpoint is released. */
  #latest: Promise<number> | undefined;
  /** The checkpoint that updates wait for, until it is taken. */
  #next: PromiseWithResolvers<number> | undefined;

  constructor(host: Host, primary: Leadership) {
    this.#host = host;
    this.#primary = primary;
  }

  /** True if no page and no update waits for a checkpoint. */
  get isEmpty(): boolean {
    return this.#pages.size === 0 && this.#next === undefined;
  }

  add(pages: readonly number[]): void {
    for (const page of pages) this.#pages.add(page);
  }

  /** Takes a checkpoint now. See `Primary.checkpoint`. */
  send(): Promise<number> {
    const before = this.#primary.number;
    const released = this.#primary.checkpoint([...this.#pages].sort((a, b) => a - b));
    const wasRefused = this.#primary.number === before;
    if (wasRefused) return released;
    this.#pages.clear();
    this.#latest = released;
    this.#next?.resolve(released);
    this.#next = undefined;
    return released;
  }

  /** Group commit: all callers during one round trip share the next checkpoint. */
  sendSoon(): Promise<number> {
    if (this.#next === undefined) {
      this.#next = Promise.withResolvers();
      void this.#sendAfterLatest(this.#next);
    }
    return this.#next.promise;
  }

  async #sendAfterLatest(next: PromiseWithResolvers<number>): Promise<void> {
    try {
      await this.#latest;
      while (this.#primary.full) await this.#host.sleep(roomCheckMs, this.#primary.signal);
      if (this.#next === next) await this.send();
    } catch (error) {
      if (this.#next === next) this.#next = undefined;
      next.reject(error);
    }
  }
}
