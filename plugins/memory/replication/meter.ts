/** Checkpoint statistics. */
import type { Host, PrimaryStatus } from "../../../core/mod.ts";

const keptPauses = 256;

/** Collects statistics on a primary's checkpoints, without a timer. */
export class CheckpointMeter {
  readonly #host: Pick<Host, "now">;
  /** Unreleased checkpoints, oldest first. */
  readonly #waiting = new Set<{ readonly sinceMs: number }>();
  readonly #pauses: number[] = [];
  #paused = 0;
  /** The number of checkpoints in the current second and in the previous one. */
  #counts = { second: 0, now: 0, before: 0 };

  constructor(host: Pick<Host, "now">) {
    this.#host = host;
  }

  /** Counts a checkpoint. It is pending until the result is disposed of. */
  taken(): Disposable {
    const checkpoint = { sinceMs: this.#host.now() };
    this.#countsAt(checkpoint.sinceMs).now++;
    this.#waiting.add(checkpoint);
    return { [Symbol.dispose]: () => void this.#waiting.delete(checkpoint) };
  }

  paused(ms: number): void {
    this.#pauses[this.#paused++ % keptPauses] = ms;
  }

  read(): Pick<PrimaryStatus, "checkpointsPerSecond" | "lagMs" | "pauseMs"> {
    const nowMs = this.#host.now();
    const [oldest] = this.#waiting;
    const pauses = this.#pauses.toSorted((a, b) => a - b);
    const at = (part: number) => pauses[Math.floor(part * pauses.length)] ?? 0;
    return {
      checkpointsPerSecond: this.#countsAt(nowMs).before,
      lagMs: nowMs - (oldest?.sinceMs ?? nowMs),
      pauseMs: { p50: at(0.5), p99: at(0.99) },
    };
  }

  #countsAt(nowMs: number) {
    const second = Math.floor(nowMs / 1000);
    const last = this.#counts;
    if (second === last.second) return last;
    return this.#counts = { second, now: 0, before: second === last.second + 1 ? last.now : 0 };
  }
}
