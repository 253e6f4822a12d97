/**
 * Coalesces member events as a Serf agent does for its handlers. When a rack loses power, a
 * listener gets one event with forty members instead of forty events.
 *
 * Changes are held until none has arrived for a quiet period, up to a maximum delay. Only each
 * member's final status is reported, and nothing if that equals the last reported status, so a
 * member that fails and recovers within the delay causes no event. An update is reported by itself,
 * or merged into another change of the same member.
 */
import type { SerfMemberChange } from "./context.ts";

/** The members with one type of change, in the order of their first change. */
export interface CoalescedChange<M> {
  /** The type of change. */
  readonly type: SerfMemberChange;
  /** Each member as of its last change. */
  readonly members: readonly M[];
}

/** The timing of a {@linkcode MemberCoalescer}. */
export interface CoalesceOptions {
  /**
   * The quiescent period: changes are flushed after this long without a new one, in ms. Default
   * 1000, as in a Serf agent.
   */
  readonly quietMs?: number;
  /** The maximum delay after the first change, in ms. Default 3000, as in a Serf agent. */
  readonly maxMs?: number;
  /** Maximum tracked members; beyond it changes are flushed immediately. Default 65,536. */
  readonly maxMembers?: number;
}

interface PendingChange<M> {
  type: SerfMemberChange;
  member: M;
}

/** Joining and recovering result in the same status. */
const statusAfter = (type: SerfMemberChange) => type === "recovered" ? "joined" : type;

/**
 * Batches member events as a Serf agent does, and reports only net changes. Call `take` at
 * `nextMs`.
 */
export class MemberCoalescer<M> {
  readonly #quietMs: number;
  readonly #maxMs: number;
  readonly #maxMembers: number;
  readonly #pending: Map<string, PendingChange<M>> = new Map();
  /** The last reported status of each member. */
  readonly #reported: Map<string, SerfMemberChange> = new Map();
  #quietAtMs = Infinity;
  #latestAtMs = Infinity;

  /** Creates an empty coalescer. */
  constructor({ quietMs = 1000, maxMs = 3000, maxMembers = 65_536 }: CoalesceOptions = {}) {
    this.#quietMs = quietMs;
    this.#maxMs = maxMs;
    this.#maxMembers = maxMembers;
  }

  /** When to call `take`; Infinity if nothing is pending. */
  get nextMs(): number {
    return Math.min(this.#quietAtMs, this.#latestAtMs);
  }

  /** Records a member change. */
  add(type: SerfMemberChange, name: string, member: M, nowMs: number): void {
    const pending = this.#pending.get(name);
    if (pending === undefined) this.#pending.set(name, { type, member });
    else {
      if (type !== "updated") pending.type = type;
      pending.member = member;
    }
    this.#quietAtMs = this.#pending.size > this.#maxMembers ? nowMs : nowMs + this.#quietMs;
    if (this.#latestAtMs === Infinity) this.#latestAtMs = nowMs + this.#maxMs;
  }

  /** Returns the changes that are due, grouped by type. */
  take(nowMs: number): CoalescedChange<M>[] {
    if (nowMs < this.nextMs) return [];
    const groups = new Map<SerfMemberChange, M[]>();
    for (const [name, { type, member }] of this.#pending) {
      if (!this.#isChange(name, type)) continue;
      const group = groups.get(type);
      if (group === undefined) groups.set(type, [member]);
      else group.push(member);
    }
    this.#pending.clear();
    this.#quietAtMs = this.#latestAtMs = Infinity;
    return [...groups].map(([type, members]) => ({ type, members }));
  }

  #isChange(name: string, type: SerfMemberChange): boolean {
    if (type === "updated") return true;
    const status = statusAfter(type);
    if (this.#reported.get(name) === status) return false;
    if (type === "reaped") this.#reported.delete(name);
    else if (this.#reported.has(name) || this.#reported.size < this.#maxMembers) {
      this.#reported.set(name, status);
    }
    return true;
  }
}
