/** Measures the CPU load that a server reports in its responses. */
import type { Host } from "../../../../core/mod.ts";
import { fullLoad } from "../routing/server_node.ts";

/** How long a reading of the CPU time is cached. A reading costs about 15 µs. */
const loadLastsMs = 250;
/** A load below a sixteenth of full is not reported, to keep responses small. */
const leastLoad = fullLoad / 16;

/**
 * Measures this process's load as a fraction of one CPU core, because one thread runs all handlers.
 */
export class LoadMeter {
  readonly #host: Host;
  #hint: number | undefined;
  #atMs: number;
  #usedMs: number;

  constructor(host: Host) {
    this.#host = host;
    this.#atMs = host.now();
    this.#usedMs = host.processorTime();
  }

  /** Returns the load in the frame's encoding; undefined if the process is idle. */
  read(nowMs: number): number | undefined {
    const passedMs = nowMs - this.#atMs;
    if (passedMs < loadLastsMs) return this.#hint;
    const usedMs = this.#host.processorTime();
    const load = Math.round(fullLoad * Math.min(1, (usedMs - this.#usedMs) / passedMs));
    this.#hint = load < leastLoad ? undefined : load;
    this.#atMs = nowMs;
    this.#usedMs = usedMs;
    return this.#hint;
  }
}
