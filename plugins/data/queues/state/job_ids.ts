/**
 * The ids that a host generates. They have the time, because a restore turns the sequence back.
 *
 * Jobs that are added together and start in that order also change together. Their ids share a stem
 * and end in a digit, so that their rows share a bundle.
 */
import type { Meta } from "./jobs.ts";

/** The most ids that share a stem. That many small jobs fit in a bundle while they run. */
const groupSize = 8;

/** Generates the ids of one queue. */
export class JobIds {
  readonly #meta: Meta;
  #stem = "";
  #stemTime = 0;
  #used = groupSize;

  constructor(meta: Meta) {
    this.#meta = meta;
  }

  /** Returns the id of a job whose row is on its own. */
  single(time: number): string {
    this.#meta.sequence++;
    return `@${time.toString(36)}-${this.#meta.sequence.toString(36)}`;
  }

  /** Returns the id of a job that may share a bundle with the previous one. */
  grouped(time: number): string {
    if (this.#used === groupSize || time !== this.#stemTime) {
      this.#stem = `${this.single(time)}.`;
      this.#stemTime = time;
      this.#used = 0;
    }
    const id = this.#stem + this.#used;
    this.#used++;
    return id;
  }
}
