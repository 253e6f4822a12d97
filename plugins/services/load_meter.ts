/** Measures the CPU load that a server reports in its responses. */
import type { Host } from "../../core/kernel/host.ts";
import { fullLoad } from "./server_node.ts";

/** How long a reading of the processor time holds, in ms: it costs some 15 us. */
const loadLastsMs = 250;
/** A sixteenth of full: what is less is not worth saying with every answer. */
const leastLoad = fullLoad / 16;

/** How busy this process is: the part of one processor that it uses, since one thread runs the handlers. */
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

  /** As the frame has it; undefined for idle. */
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
