/**
 * Chooses how a client reaches the Raft leader: directly, through another member, or not at all.
 *
 * A call to a node that has died waits for that node until its timeout. So a leader whose link was
 * lost is probed in the background, and no request waits for it.
 */
import type { Host } from "../../../../core/mod.ts";
import { DialBackoff } from "./dial_backoff.ts";
import type { Forwarding } from "./forwarding.ts";

/** How many lost nodes are remembered. */
const maxLost = 64;

/** The dependencies of {@linkcode LeaderRoute}. */
export interface LeaderRouteSetup {
  readonly host: Host;
  /** Whether a node answers on a link. */
  hears(node: string): boolean;
  /** Whether a node has a link, healthy or not. */
  isLinked(node: string): boolean;
  /** Dials a node once, unless it has a link. */
  connect(node: string): Promise<unknown>;
  /** Dials a node, and resolves if it answers. */
  probe(node: string): Promise<unknown>;
}

/** One client's route to the leader. */
export class LeaderRoute {
  /** Set on a full node. */
  forwarding: Forwarding | undefined;
  readonly #setup: LeaderRouteSetup;
  readonly #dials: DialBackoff;
  readonly #probes: DialBackoff;
  readonly #lost = new Set<string>();
  /** Whether each node that has offered the group's service still does. */
  readonly #offers = new Map<string, boolean>();
  readonly #probing = new Set<string>();
  /** Selects among the reachable members; it advances when one of them fails. */
  #turn = 0;
  #isCutOff = false;

  constructor(setup: LeaderRouteSetup) {
    this.#setup = setup;
    this.#dials = new DialBackoff(setup.host);
    this.#probes = new DialBackoff(setup.host);
  }

  /** Notes that a node's link is gone or silent, or that it could not be dialled. */
  lost(node: string): void {
    this.#lost.add(node);
    if (this.#lost.size > maxLost) this.#lost.delete(this.#lost.values().next().value!);
  }

  /**
   * Notes whether a node offers the group's service. A call to one that does not would wait for it.
   * @returns true if it has just withdrawn the service.
   */
  offered(node: string, offers: boolean): boolean {
    const before = this.#offers.get(node);
    if (!offers && before === undefined) return false;
    this.#offers.delete(node);
    this.#offers.set(node, offers);
    if (this.#offers.size > maxLost) this.#offers.delete(this.#offers.keys().next().value!);
    return !offers && before === true;
  }

  /** Whether a node was lost and has not answered since. */
  isLost(node: string): boolean {
    return this.#lost.has(node) && !this.#setup.hears(node);
  }

  /** Notes that an attempt has failed, so that the next one uses another member. */
  failed(): void {
    this.#turn++;
  }

  /**
   * Whether to call the group now. A call dials the members in turn until its timeout. So once one has
   * failed and no member has a link, callers wait, and the members are dialled with a backoff.
   * @param isRetry the caller's previous attempt has failed.
   */
  mayCall(isRetry: boolean): boolean {
    if (!isRetry && !this.#isCutOff) return true;
    const { hears, isLinked, connect } = this.#setup;
    const members = [...this.#offers].filter(([, offers]) => offers).map(([node]) => node);
    this.#isCutOff = members.length > 0 && !members.some((it) => hears(it) || isLinked(it));
    for (const node of members) {
      if (!this.#isCutOff) this.#dials.reset(node);
      else if (this.#dials.allows(node, false)) connect(node).catch(() => {});
    }
    return !this.#isCutOff;
  }

  /**
   * Where the next attempt goes. Without `node` and `via`, the balancer picks a member.
   * @param failures how many attempts of this request have failed.
   * @returns undefined if there is no way to the leader now.
   */
  next(leader: string | undefined, failures: number): { node?: string; via?: string } | undefined {
    if (leader === undefined) {
      // This node's own member knows no leader while it is cut off from it.
      const node = failures % 2 === 1 ? this.#otherMember() : undefined;
      return node === undefined ? {} : { node };
    }
    if (this.#offers.get(leader) === false) return undefined;
    if (!this.isLost(leader)) return { node: leader };
    void this.#probe(leader);
    const via = this.#otherMember();
    if (via !== undefined) return { via };
    return this.#setup.isLinked(leader) ? { node: leader } : undefined;
  }

  #otherMember(): string | undefined {
    const members = this.forwarding?.reachableMembers() ?? [];
    // A request alternates between two kinds of attempt, so each member gets two turns.
    return members[(this.#turn >> 1) % members.length];
  }

  async #probe(node: string): Promise<void> {
    if (this.#probing.has(node) || !this.#probes.allows(node, this.#setup.isLinked(node))) return;
    this.#probing.add(node);
    await this.#setup.probe(node).then(() => {
      this.#lost.delete(node);
      this.#probes.reset(node);
    }, () => {});
    this.#probing.delete(node);
  }
}
