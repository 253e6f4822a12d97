/**
 * Flow control for learners, which catch up from the primary's log.
 *
 * A learner's backlog could fill the link and delay commits, so each append first needs a grant
 * from the window towards its host (window.ts). Unlike snapshot chunks, these appends keep the
 * priority of commits, since later entries of the shard must not overtake them.
 */
import type { CopyWindows, Grant } from "./window.ts";

interface Learner {
  /** The grant for the learner's next append. */
  next: Grant | "requested" | undefined;
  /** The unacknowledged appends, by the sequence number that precedes each. */
  readonly sent: Map<number, Grant>;
}

/** The learners of one shard that catch up from its log. */
export class CatchUp {
  readonly #windows: CopyWindows;
  readonly #flushLater: () => void;
  readonly #learners = new Map<string, Learner>();

  constructor(windows: CopyWindows, flushLater: () => void) {
    this.#windows = windows;
    this.#flushLater = flushLater;
  }

  /**
   * Returns true if an append may be sent now. Otherwise the shard is flushed when it may.
   * @param previous the sequence number of the entry before the append's first.
   */
  readonly admit = (node: string, previous: number, bytes: number): boolean => {
    const learner = this.#learners.getOrInsert(node, { next: undefined, sent: new Map() });
    if (learner.next === undefined) this.#request(node, learner, bytes); // It may be granted at once.
    if (learner.next === undefined || learner.next === "requested") return false;
    // A repeated append replaces the earlier one.
    learner.sent.get(previous)?.[Symbol.dispose]();
    learner.sent.set(previous, learner.next);
    learner.next = undefined;
    return true;
  };

  /**
   * Frees the grants that a flush has not used, as when a learner was removed while it waited.
   */
  releaseUnused(): void {
    if (this.#learners.size === 0) return;
    for (const [node, learner] of this.#learners) {
      if (learner.next === "requested") continue;
      learner.next?.[Symbol.dispose]();
      learner.next = undefined;
      if (learner.sent.size === 0) this.#learners.delete(node);
    }
  }

  /** Confirms the grants of the appends that a node has stored, up to the entry `matched`. */
  handleAck(node: string, matched: number): void {
    const sent = this.#learners.get(node)?.sent;
    if (sent === undefined) return;
    for (const [previous, grant] of sent) {
      if (previous >= matched) continue;
      sent.delete(previous);
      grant.confirm();
    }
  }

  /** Frees the grants of appends that a node has refused, or that its link has lost. */
  handleLoss(node: string): void {
    const sent = this.#learners.get(node)?.sent;
    sent?.forEach((it) => it[Symbol.dispose]());
    sent?.clear();
  }

  #request(node: string, learner: Learner, bytes: number): void {
    learner.next = "requested";
    this.#windows.to(node).request(bytes, (grant) => {
      learner.next = grant;
      this.#flushLater();
    });
  }
}
