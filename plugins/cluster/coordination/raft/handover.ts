/**
 * Takes a node out of the Raft group before it leaves the cluster or is removed from it.
 *
 * The leader makes the change, and only if the remaining voters have a quorum. A leader that takes
 * itself out passes leadership on when the change commits.
 */
import {
  membersWithout,
  type PlacedMember,
  type PlacementPolicy,
} from "@mycnet/protocols/coordination";
import { z } from "zod";
import { defineMessage, type Host, type Messenger, MycnetError } from "../../../../core/mod.ts";
import type { Member } from "./member.ts";

/** The pause between two attempts, in ms. */
const retryMs = 25;
/** How long the leader has to answer, in ms. */
const answerMs = 500;
/** How long a learner waits to be taken out, in ms. */
const learnerMs = 1000;

/** Requests that are further apart than this, in ms, belong to different handovers. */
const sameHandoverMs = 1000;

/**
 * `relay` asks a member that is not the leader to pass the request on. The reply says why the node
 * is still a member, and is null once it is not.
 */
const handoverRequest = defineMessage(
  "consensus.message/coordination/handover",
  z.object({ node: z.string().max(100), relay: z.boolean().optional() }),
  z.string().max(4096).nullable(),
);

/** The dependencies of {@linkcode Handover}. */
export interface HandoverSetup {
  readonly host: Host;
  readonly messenger: Messenger;
  /** This node's id. */
  readonly self: string;
  readonly signal: AbortSignal;
  /** This node's member; undefined while it starts. */
  member(): Member | undefined;
  /** The members as a leader sees them. */
  placed(member: Member): readonly PlacedMember[];
  /** Keeps a node from being admitted or promoted while it stops. */
  exclude(member: Member, node: string): void;
  policy(): PlacementPolicy;
  /** Whether any other full node is linked, which could take over. */
  hasOtherFullNodes(): boolean;
  /** The other members that answer on a link. */
  reachableMembers(): readonly string[];
}

/** Requests handovers and, on the leader, carries them out. */
export class Handover implements Disposable {
  readonly #setup: HandoverSetup;
  readonly #handler: Disposable;
  /** When the leader was first and last asked for the current handover. */
  #asked = { firstMs: -Infinity, lastMs: -Infinity };

  constructor(setup: HandoverSetup) {
    this.#setup = setup;
    this.#handler = setup.messenger.handle(handoverRequest, ({ node, relay }, { from }) => {
      // A full node may name another one, because it may also remove that node from the cluster.
      if (from.type !== "sclerotia") {
        throw new MycnetError("permission_denied", "only full nodes may change the Raft group");
      }
      return relay ? this.#attempt(node) : this.#step(node);
    });
  }

  [Symbol.dispose](): void {
    this.#handler[Symbol.dispose]();
  }

  /**
   * Takes a node out of the group.
   * @returns the reason if it still has a vote after `timeoutMs`.
   */
  async release(node: string, timeoutMs: number): Promise<string | undefined> {
    const { host, signal, member: running, hasOtherFullNodes } = this.#setup;
    const sinceMs = host.now();
    for (let attempts = 0; !signal.aborted; attempts++) {
      const member = running();
      if (member !== undefined && rolesOf(member, node).length === 0) return undefined;
      const via = this.#relayFor(attempts);
      const reason = await (via === undefined ? this.#attempt(node) : this.#relay(node, via));
      if (reason === null) return undefined;
      // A learner counts for no quorum, and the leader drops one that stays silent.
      const isLearner = member !== undefined && !rolesOf(member, node).includes("voter");
      const limitMs = isLearner ? Math.min(timeoutMs, learnerMs) : timeoutMs;
      const isOver = host.now() - sinceMs >= limitMs || !hasOtherFullNodes();
      if (isOver) return isLearner ? undefined : reason;
      await host.sleep(retryMs, signal).catch(() => {});
    }
    return "this node is stopping";
  }

  /** Has the group drop a member that this node has lost with its disk, and so knows nothing of. */
  async releaseLost(servers: () => readonly { readonly node: string }[]): Promise<void> {
    const { host, self, signal, hasOtherFullNodes } = this.#setup;
    const untilMs = host.now() + learnerMs;
    for (let attempts = 0; hasOtherFullNodes() && host.now() < untilMs; attempts++) {
      const known = servers();
      const via = known[attempts % known.length]?.node;
      if (via !== undefined && await this.#relay(self, via) === null) return;
      await host.sleep(retryMs, signal);
    }
  }

  /** The member through which to ask, on every other attempt while the leader is out of reach. */
  #relayFor(attempts: number): string | undefined {
    const { self, member, reachableMembers } = this.#setup;
    const leader = member()?.leader;
    const others = reachableMembers();
    if (attempts % 2 === 1 || leader === self || others.includes(leader ?? "")) return undefined;
    return others[(attempts >> 1) % others.length];
  }

  async #relay(node: string, via: string): Promise<string | null> {
    const { messenger, signal } = this.#setup;
    const options = { timeout: 2 * answerMs, priority: "critical", signal } as const;
    return await messenger.request(via, handoverRequest, { node, relay: true }, options)
      .catch(() => "the Raft leader cannot be reached");
  }

  /** Asks the leader once. @returns the reply of {@linkcode handoverRequest}. */
  async #attempt(node: string): Promise<string | null> {
    const { messenger, self, signal } = this.#setup;
    const member = this.#setup.member();
    const leader = member?.leader;
    if (member === undefined || leader === undefined || leader === self) return this.#step(node);
    const options = { timeout: answerMs, priority: "critical", signal } as const;
    return await messenger.request(leader, handoverRequest, { node }, options)
      .catch(() => `the Raft leader "${leader}" is not responding`);
  }

  /** Starts the change if this node leads. @returns the reply of {@linkcode handoverRequest}. */
  #step(node: string): string | null {
    const { host, placed, policy } = this.#setup;
    const member = this.#setup.member();
    if (member === undefined) return "the Raft member is not running";
    if (member.raft.role !== "leader") return "the Raft group has no leader";
    if (!rolesOf(member, node).includes("voter")) this.#setup.exclude(member, node);
    if (rolesOf(member, node).length === 0) return null;
    const pending = "a change of the Raft group is not committed yet";
    if (!member.raft.membership.members.some((it) => it.node === node)) return pending;
    const next = membersWithout(node, placed(member), policy());
    if (typeof next === "string") return next;
    // The voters of an idle group would not be heard before the next slow heartbeat.
    if (member.raft.isIdle) member.fresh().catch(() => {});
    const unconfirmed = this.#unconfirmed(next);
    if (unconfirmed !== undefined) return unconfirmed;
    const change = member.changeMembers(next.map(({ id, node, votes }) => ({ id, node, votes })));
    if (typeof change === "object") {
      const voters = next.filter((it) => it.votes).map((it) => it.node);
      this.#asked.lastMs = -Infinity;
      host.log.info("Removing a node from the Raft group", { node, voters });
    }
    return pending;
  }

  /**
   * Why a change must wait. A member that failed a moment ago still looks caught up, and a change
   * that needs it could neither commit nor be taken back. So a majority of the new voters must have
   * answered since the handover was first requested.
   */
  #unconfirmed(next: readonly PlacedMember[]): string | undefined {
    const nowMs = this.#setup.host.now();
    const { firstMs, lastMs } = this.#asked;
    this.#asked = { firstMs: nowMs - lastMs > sameHandoverMs ? nowMs : firstMs, lastMs: nowMs };
    const voters = next.filter((it) => it.votes);
    const silent = voters.filter(({ node, silentMs }) =>
      node !== this.#setup.self && silentMs >= nowMs - this.#asked.firstMs
    );
    if (silent.length * 2 < voters.length) return undefined;
    return `the remaining voters ${silent.map((it) => it.node).join(", ")} have not answered`;
  }
}

/** Returns a node's roles in every configuration that may still apply, committed or not. */
export function rolesOf({ raft }: Member, node: string): ("voter" | "learner")[] {
  return [raft.membership, raft.committedMembership]
    .flatMap(({ members, previous = [] }) => [...members, ...previous])
    .filter((it) => it.node === node)
    .map((it) => it.votes ? "voter" : "learner");
}
