/**
 * Decides when an ephemeral node is gone for good, so that broadcasts stop waiting for it.
 *
 * Its stop proves nothing: a container that is restarted keeps its id, and only a replaced one does
 * not. So it is gone once it has been absent for longer than a restart takes. Having no link is not
 * absence, because idle links are closed.
 */
import type { Host } from "../../../../core/mod.ts";

/**
 * More than Kubernetes' longest delay before it restarts a container, which is 5 minutes, and less
 * than the default `slowAfter`.
 */
export const ephemeralAbsenceMs: number = 7 * 60_000;
/** The most nodes that are tracked. The one that was added first is forgotten first. */
const maxNodes = 10_000;

/** The ephemeral nodes that this one has heard of. */
export class EphemeralNodes {
  readonly #host: Pick<Host, "now">;
  readonly #isPresent: (node: string) => boolean;
  /** Since when each has been absent. Infinity if nothing says that it is. */
  readonly #absentSinceMs = new Map<string, number>();

  /** @param isPresent true if a link or gossip shows that a node runs. */
  constructor(host: Pick<Host, "now">, isPresent: (node: string) => boolean) {
    this.#host = host;
    this.#isPresent = isPresent;
  }

  get ids(): Iterable<string> {
    return this.#absentSinceMs.keys();
  }

  has(node: string): boolean {
    return this.#absentSinceMs.has(node);
  }

  /** Records that a node is ephemeral. */
  add(node: string): void {
    if (this.has(node)) return;
    this.#absentSinceMs.set(node, Infinity);
    if (this.#absentSinceMs.size <= maxNodes) return;
    const [oldest] = this.ids;
    this.delete(oldest);
  }

  delete(node: string): void {
    this.#absentSinceMs.delete(node);
  }

  /** Records that a node has stopped or failed, or cannot be dialled. */
  markAbsent(node: string): void {
    if (this.#absentSinceMs.get(node) !== Infinity || this.#isPresent(node)) return;
    this.#absentSinceMs.set(node, this.#host.now());
  }

  /** Starts a node's absence afresh. */
  clearAbsence(node: string): void {
    if (this.has(node)) this.#absentSinceMs.set(node, Infinity);
  }

  /** True for an ephemeral node that is away, and may still return. */
  isAwaited(node: string): boolean {
    return this.has(node) && !this.#isPresent(node) && !this.isGone(node);
  }

  isGone(node: string): boolean {
    const absentMs = this.#host.now() - (this.#absentSinceMs.get(node) ?? Infinity);
    return absentMs >= ephemeralAbsenceMs && !this.#isPresent(node);
  }
}
