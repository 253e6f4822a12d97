/**
 * Gives a stopping voter's vote to a learner, since nobody knows whether the machine will return.
 *
 * The two swap roles, so the node keeps its log. Without a learner that is caught up and keeps
 * running, it keeps its vote too.
 */
import { membersWithSubstitute } from "@mycnet/protocols/coordination";
import { z } from "zod";
import { defineMessage, type Host, type Messenger } from "../../../../core/mod.ts";
import { rolesOf } from "./handover.ts";
import type { Member } from "./member.ts";
import type { Placement } from "./placement.ts";

/** The reply is true while the sender's vote is about to move. */
const stepDown = defineMessage("consensus.message/coordination/step-down", z.null(), z.boolean());
/** The longest that a stop waits, in ms. */
const limitMs = 2000;
/** The pause between two requests, in ms. */
const retryMs = 25;
/** How long the leader has to answer, in ms. */
const answerMs = 500;
/** The time in which a learner that stops together with the voter can say so, in ms. */
const settleMs = 200;

/** The dependencies of {@linkcode StepDown}. */
export interface StepDownSetup {
  readonly host: Host;
  readonly messenger: Messenger;
  /** This node's id. */
  readonly self: string;
  readonly signal: AbortSignal;
  readonly placement: Placement;
  /** This node's member; undefined while it starts. */
  member(): Member | undefined;
}

/** Asks for the swap and, on the leader, makes it. */
export class StepDown implements Disposable {
  readonly #setup: StepDownSetup;
  readonly #handler: Disposable;

  constructor(setup: StepDownSetup) {
    this.#setup = setup;
    this.#handler = setup.messenger.handle(
      stepDown,
      (_, { from }) => from.type === "sclerotia" && this.#step(from.id),
    );
  }

  [Symbol.dispose](): void {
    this.#handler[Symbol.dispose]();
  }

  /** Tells the leader that this node stops, and waits while its vote moves. */
  async run(timeoutMs: number): Promise<void> {
    const { host, signal, member } = this.#setup;
    if (member()?.raft.membership.members.every((it) => it.votes) ?? true) return;
    const untilMs = host.now() + Math.min(timeoutMs, limitMs);
    while (await this.#askLeader() && host.now() < untilMs) await host.sleep(retryMs, signal);
  }

  /** @returns true while the vote is about to move. */
  async #askLeader(): Promise<boolean> {
    const { messenger, self, signal, member } = this.#setup;
    const leader = member()?.leader;
    if (leader === undefined) return false;
    if (leader === self) return this.#step(self);
    const options = { timeout: answerMs, priority: "critical", signal } as const;
    return await messenger.request(leader, stepDown, null, options).catch(() => false);
  }

  /** @returns true while the node's vote is about to move. */
  #step(node: string): boolean {
    const { host, placement } = this.#setup;
    const member = this.#setup.member();
    if (member?.raft.role !== "leader" || rolesOf(member, node).length === 0) return false;
    const waitedMs = host.now() - placement.noteStopping(member, node);
    if (!rolesOf(member, node).includes("voter")) return false;
    const placed = placement.placed(member);
    if (!placed.some((it) => it.node === node && it.votes)) return true; // Not committed yet.
    if (membersWithSubstitute(node, placed) === undefined) return false;
    // A member that failed a moment ago still looks caught up, so only fresh answers count.
    member.fresh().catch(() => {});
    const confirmed = placed.map((it) => ({
      ...it,
      isCaughtUp: it.isCaughtUp && it.silentMs < waitedMs - settleMs,
    }));
    const next = membersWithSubstitute(node, confirmed);
    if (next !== undefined) placement.change(member, next);
    return true;
  }
}
