/** The leader's choice of voters and learners, by the rules of protocols/coordination/placement.ts. */
import {
  hasRoom,
  nextMembers,
  type PlacedMember,
  type PlacementPolicy,
  usualVoters,
  type VoterPlace,
} from "@mycnet/protocols/coordination";
import type { Host, Identity, Peers, Services } from "../../../../core/mod.ts";
import type { LastName } from "../../../shared/certificates/last_names.ts";
import { isRemovedNode } from "../../../shared/node/removed_nodes.ts";
import { isOutdatedNode } from "./format.ts";
import type { Member } from "./member.ts";

/** The dependencies of {@linkcode Placement}. */
export interface PlacementSetup {
  readonly host: Host;
  readonly identity: Identity;
  readonly peers: Peers;
  readonly lastNames: Iterable<LastName>;
  readonly services: Services;
  /** See {@linkcode PlacementPolicy}; `voters` undefined: by the size of the cluster. */
  readonly voters: number | undefined;
  readonly replaceAfterMs: number;
}

/** Admits, promotes and replaces the members of the Raft group. */
export class Placement {
  readonly #setup: PlacementSetup;
  /** Members whose log is lost: their node has come with another one. */
  readonly #gone = new Set<number>();
  /** The nodes that have said that they stop: in which run, and when in monotonic ms. */
  readonly #stopping = new Map<string, { generation: number | undefined; sinceMs: number }>();

  constructor(setup: PlacementSetup) {
    this.#setup = setup;
  }

  get policy(): PlacementPolicy {
    const { voters, replaceAfterMs, peers, services, identity } = this.#setup;
    const others = services.records().filter(({ node, type }) =>
      type === "sclerotia" && node !== identity.self.id && peers.get(node)?.state === "alive"
    );
    const isConfigured = voters !== undefined;
    return { voters: voters ?? usualVoters(others.length + 1), isConfigured, replaceAfterMs };
  }

  /** The members, with what placement needs to know about each. */
  placed(member: Member): PlacedMember[] {
    const { host, peers } = this.#setup;
    const progress = new Map(member.raft.progress().map((it) => [it.id, it]));
    const { members } = member.raft.membership;
    return members.map(({ id, node, votes }) => {
      // An earlier leader has admitted this node's next member, and failed before it dropped this one.
      const isReplaced = id !== member.id && members.findLast((it) => it.node === node)!.id !== id;
      const isOut = id !== member.id && isRemovedNode(this.#setup, node);
      const isOutdated = id !== member.id && isOutdatedNode(member.state, peers, node);
      const { isCaughtUp, heardMs } = progress.get(id) ?? { isCaughtUp: true, heardMs: host.now() };
      return {
        id,
        node,
        votes,
        isCaughtUp: isCaughtUp && (votes || !this.#isStopping(node)),
        silentMs: host.now() - heardMs,
        isGone: this.#gone.has(id) || isReplaced || isOut || isOutdated,
        leads: id === member.id,
        ...this.#placeOf(node),
      };
    });
  }

  /** Gives a node no place or vote until it has restarted. @returns since when, in monotonic ms. */
  noteStopping({ raft }: Member, node: string): number {
    const { host, peers } = this.#setup;
    for (const other of this.#stopping.keys()) {
      const isMember = raft.membership.members.some((it) => it.node === other);
      const isGone = !isMember && peers.link(other) === undefined;
      if (isGone || !this.#isStopping(other)) this.#stopping.delete(other);
    }
    const note = this.#stopping.get(node) ??
      { generation: peers.link(node)?.peer.generation, sinceMs: host.now() };
    this.#stopping.set(node, note);
    return note.sinceMs;
  }

  #mayTakeVote(node: string): boolean {
    return this.#setup.peers.link(node) !== undefined && !this.#isStopping(node);
  }

  #isStopping(node: string): boolean {
    const note = this.#stopping.get(node);
    if (note === undefined) return false;
    const link = this.#setup.peers.link(node);
    return link === undefined || link.peer.generation === note.generation;
  }

  #placeOf(node: string): VoterPlace {
    const { peers, identity: { self } } = this.#setup;
    const { datacenter, rack = node, machine } = (node === self.id ? self : peers.get(node)) ?? {};
    return { datacenter, machine, place: `${datacenter ?? ""}/${rack}` };
  }

  /** Adds a node as a learner. Returns false if it is too old, or the group is full or changing. */
  admit(member: Member, id: number, node: string): boolean {
    if (isOutdatedNode(member.state, this.#setup.peers, node)) return false;
    const placed = this.placed(member);
    if (placed.some((it) => it.id === id)) return true;
    if (this.#isStopping(node) && this.#setup.peers.link(node) !== undefined) return false;
    // A late offer of this node's former member: the leader's own log is not lost.
    if (node === this.#setup.identity.self.id) return false;
    for (const it of placed) if (it.node === node) this.#gone.add(it.id);
    this.#gone.delete(id); // An older copy of the node's files brings a former member back.
    // A learner that is down could take no vote, so it must not keep this one out.
    const present = this.placed(member).filter((it) => it.votes || this.#mayTakeVote(it.node));
    if (!hasRoom(present, this.policy, this.#placeOf(node))) return false;
    const { members } = member.raft.membership;
    return typeof member.changeMembers([...members, { id, node, votes: false }]) === "object";
  }

  /** Makes the next change of membership that placement asks for. */
  regroup(member: Member): void {
    const next = nextMembers(this.placed(member), this.policy);
    if (next !== undefined) this.change(member, next);
  }

  /** Starts a change of membership, unless one is under way. */
  change(member: Member, next: readonly PlacedMember[]): void {
    const changed = member.changeMembers(next.map(({ id, node, votes }) => ({ id, node, votes })));
    if (typeof changed === "string") return; // The next check retries.
    this.#setup.host.mark?.("raft.membersProposed");
    this.#setup.host.log.info("Changing Raft group membership", {
      voters: next.filter((it) => it.votes).map((it) => it.node),
      learners: next.filter((it) => !it.votes).map((it) => it.node),
    });
  }
}
