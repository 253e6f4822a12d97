/**
 * The ids that a primary generates for jobs that have none. Handlers pass them on as idempotency
 * keys, so they must differ between queues and clusters too. An id is `@<time>-<source
 * digest><sequence>`.
 *
 * Jobs that are added together and start in that order also change together. So their ids share a
 * stem and end in `.<digit>`, which puts their rows into one bundle, which saves writes.
 */
import { hash } from "node:crypto";
import type { Meta } from "./jobs.ts";

/** The most ids that share a stem. That many small jobs fit in a bundle while they run. */
const groupSize = 8;

/** Generates the ids of one queue. */
export class JobIds {
  readonly #meta: Meta;
  readonly #source: string;
  #stem = "";
  #stemTime = 0;
  #used = groupSize;

  /** @param source names the queue and the history of its shard, which a restore changes. */
  constructor(meta: Meta, source: string) {
    this.#meta = meta;
    const first40Bits = parseInt(hash("sha256", source).slice(0, 10), 16);
    this.#source = first40Bits.toString(36).padStart(8, "0");
  }

  /** Returns the id of a job whose row is on its own. */
  single(time: number): string {
    this.#meta.sequence++;
    return `@${time.toString(36)}-${this.#source}${this.#meta.sequence.toString(36)}`;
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
