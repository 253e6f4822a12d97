/**
 * Forms a Raft group without delay, for a caller that runs all of its nodes in one process.
 *
 * Left alone, nodes join and are promoted on timers, which takes seconds. `formGroup` takes the same
 * steps one after the other, so it ends with the same voters.
 */
import type { RaftMember } from "@mycnet/protocols/raft";
import { type Capability, capability, type Host } from "../../../../core/mod.ts";

/** One full node's view of the group's membership. */
export interface MembershipView {
  /** The node's id. */
  readonly name: string;
  /** The id of the node's own member. Undefined while it starts. */
  readonly id: number | undefined;
  /** The node is configured to bootstrap the group. */
  readonly bootstraps: boolean;
  /** The voters and learners that the node knows of. */
  readonly members: readonly RaftMember[];
  /** A membership change is not committed yet. */
  readonly isChanging: boolean;
  /** Present on the leader. */
  readonly leader?: {
    /** The group would admit another node. */
    readonly hasRoom: boolean;
    /** The members that have the whole log. */
    readonly caughtUp: readonly number[];
    /** A member is due to be promoted or dropped. */
    readonly wantsChange: boolean;
  };
}

/** A full node that runs Raft. */
export interface RaftParticipant {
  /** The node's current view. */
  membership(): MembershipView;
  /** Runs the periodic membership check now: a non-member asks to join, a leader promotes. */
  reconcile(): Promise<void>;
  /** Announces that the whole group stops, so the node skips the handovers that would time out. */
  skipHandover(): void;
}

/** Where the `raft` plugin of a full node registers. `node.with` takes only capability tokens. */
export const raftParticipants: Capability<RaftParticipant> = capability("raft.participants");

/** The pause between two steps, in ms. */
const stepMs = 1;

/** The nodes that have to act next, possibly none; undefined when the group is final. */
function nextToAct(nodes: readonly RaftParticipant[]): RaftParticipant[] | undefined {
  const all = nodes.map((node) => ({ node, ...node.membership() }));
  if (all.some(({ id }) => id === undefined)) return [];
  const leading = all.find((it) => it.leader !== undefined);
  const members = (leading ?? all.find((it) => it.members.length > 0))?.members;
  if (members === undefined) return all.some((it) => it.bootstraps) ? [] : undefined;
  const inside = all.filter((it) => members.some(({ id }) => id === it.id));
  const voters = members.filter((it) => it.votes);
  const running = voters.filter(({ id }) => all.some((it) => it.id === id));
  if (running.length * 2 <= voters.length) return undefined; // No quorum, so no change.
  if (leading?.leader === undefined || leading.isChanging) return [];
  const { hasRoom, caughtUp, wantsChange } = leading.leader;
  // A restarted node replaces its former member, so there is room for it.
  const joiner = all.find((it) =>
    !inside.includes(it) && (hasRoom || members.some(({ node }) => node === it.name))
  );
  if (joiner !== undefined) return [joiner.node];
  if (inside.some((it) => it !== leading && !caughtUp.includes(it.id!))) return [];
  if (wantsChange) return [leading.node];
  const known = JSON.stringify(members);
  return inside.every((it) => JSON.stringify(it.members) === known) ? undefined : [];
}

/**
 * Resolves when the nodes form the largest group that their configuration allows. Where no node
 * bootstraps a group, or it has lost its quorum, there is nothing to wait for.
 * @param nodes gives the nodes that run, in the order in which they are to join.
 * @returns false if the group was still changing after `timeoutMs`.
 */
export async function formGroup(
  host: Host,
  nodes: () => readonly RaftParticipant[],
  timeoutMs: number,
): Promise<boolean> {
  for (const untilMs = host.now() + timeoutMs; host.now() < untilMs; await host.sleep(stepMs)) {
    const next = nextToAct(nodes());
    if (next === undefined) {
      // New members start to serve clients, which need them once the leader stops.
      const members = nodes().filter((it) => it.membership().members.length > 0);
      await Promise.all(members.map((it) => it.reconcile()));
      return true;
    }
    await Promise.all(next.map((it) => it.reconcile()));
  }
  return false;
}
