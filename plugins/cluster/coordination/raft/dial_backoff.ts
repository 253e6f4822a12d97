/**
 * Limits how often unlinked nodes are dialled.
 *
 * Each message or call to a node without a link dials it. Raft and its clients retry many times a
 * second, so without a backoff they would dial a dead node without pause.
 */
import { backoffMs, type Host } from "../../../../core/mod.ts";

/** The cap is below a restarted member's wait for the other voters. */
const pauses = { initial: 20, cap: 2000, least: 0.5 };
const maxTargets = 128;

/** An exponential backoff for each target. */
export class DialBackoff {
  readonly #host: Host;
  readonly #targets = new Map<string, { readonly dials: number; readonly nextMs: number }>();

  constructor(host: Host) {
    this.#host = host;
  }

  /** Whether to contact a target now. Without a link, a true result counts as a dial. */
  allows(target: string, isLinked: boolean): boolean {
    if (isLinked) {
      this.reset(target);
      return true;
    }
    const nowMs = this.#host.now();
    const { dials, nextMs } = this.#targets.get(target) ?? { dials: 0, nextMs: nowMs };
    if (nowMs < nextMs) return false;
    const pauseMs = backoffMs(pauses, dials, this.#host.random());
    this.#targets.set(target, { dials: dials + 1, nextMs: nowMs + pauseMs });
    if (this.#targets.size > maxTargets) this.#targets.delete(this.#targets.keys().next().value!);
    return true;
  }

  /** Starts the backoff again, because the target was reached. */
  reset(target: string): void {
    this.#targets.delete(target);
  }
}
