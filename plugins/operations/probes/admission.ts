/**
 * Decides when a node that has just started may report ready.
 *
 * A rolling update and a disruption budget stop the next pod as soon as this one is ready. So a
 * node first has to be as useful as the one that it replaces: a Raft voter with the whole log, with
 * its copies of sessions in sync. That is checked only after the start. A later loss of quorum
 * must not take the remaining nodes out of their load balancer.
 */
import type { CoordinationStatus } from "../../../core/mod.ts";

/** What a starting node knows. */
export interface Observation {
  readonly self: string;
  /** The node is a sclerotia that runs Raft. */
  readonly runsRaft: boolean;
  /** The node is a sclerotia, which can work without any other node. */
  readonly isFull: boolean;
  /** The nodes to which it has a link. */
  readonly linked: readonly { readonly id: string; readonly type: string }[];
  /** Undefined if no member of the Raft group answered. */
  readonly raft: CoordinationStatus | undefined;
  /** The node's first restart blocker. */
  readonly blocker: string | undefined;
  /** The reason of a health report that has `blocksDeploy`. */
  readonly deployProblem: string | undefined;
  /** Discovery lists nodes, and says of each that it is not ready. */
  readonly noneIsReady: boolean;
  /** Whether the group has had a leader, or none, for longer than `quorumTimeout`. */
  readonly isOverdue: boolean;
}

/** `admitted` is final. `provisional` is ready too, but only while there is no quorum. */
export type Verdict = "admitted" | "provisional" | { readonly waitingFor: string };

/** Judges one observation. */
export function judge(seen: Observation): Verdict {
  const { raft, linked, blocker } = seen;
  if (seen.deployProblem !== undefined) return { waitingFor: `a fix: ${seen.deployProblem}` };
  if (!seen.isFull && linked.length === 0) return { waitingFor: "a link to another node" };
  if (seen.runsRaft) {
    if (raft?.leader === undefined) {
      // Without a quorum there is nothing left to protect, and the repair may need a rollout. But
      // a node that reaches nobody may be the only broken one, and must then stop the rollout.
      const isLost = seen.noneIsReady || linked.some(({ type }) => type === "sclerotia");
      return isLost && seen.isOverdue ? "provisional" : { waitingFor: "a Raft leader" };
    }
    const waitingFor = missingInRaft(seen, raft);
    if (waitingFor !== undefined) return { waitingFor };
  }
  return blocker === undefined ? "admitted" : { waitingFor: `this node ${blocker}` };
}

function missingInRaft(
  { self, linked, isOverdue }: Observation,
  { voters, spare }: CoordinationStatus,
): string | undefined {
  const reachable = voters.filter((id) => id === self || linked.some((it) => it.id === id));
  // A voter that is down is left out: waiting for it would block the rollout that repairs it.
  const caughtUp = spare + (voters.length >> 1) + 1;
  if (caughtUp < reachable.length) return "the Raft voters to catch up";
  if (voters.includes(self)) return undefined;
  // A group with an even number of voters is about to promote a learner, and one with a single
  // voter probably is.
  const isComplete = voters.length % 2 === 1 && (voters.length > 1 || isOverdue);
  return isComplete ? undefined : "a vote in the Raft group";
}
