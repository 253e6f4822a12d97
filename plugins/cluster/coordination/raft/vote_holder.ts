/** A node's Raft vote as a holder. */
import { type Holder, type Holding, MycnetError, type Peers } from "../../../../core/mod.ts";
import type { RaftSupervisor } from "./supervisor.ts";

const name = "a Raft vote";

/** The dependencies of {@linkcode voteHolder}. */
export interface VoteHolderDependencies {
  /** This node's id. */
  readonly node: string;
  readonly supervisor: RaftSupervisor;
  readonly peers: Peers;
  /** Returns why this node has no quorum, if it has none. */
  quorumProblem(): string | undefined;
}

/** A leave takes the node out of the group. A stop or a drain gives its vote to a learner. */
export function voteHolder(
  { node, supervisor, peers, quorumProblem }: VoteHolderDependencies,
): Holder {
  const blocker = (): string | undefined => {
    const isAlone = supervisor.voters.length === 1 &&
      !peers.links().some(({ peer }) => peer.type === "sclerotia");
    if (isAlone) return "it is the only voter, and no other full node has the Raft log";
    return quorumProblem();
  };
  return {
    stage: "vote",
    holdings(absence): Holding[] {
      if (absence === "permanent") {
        return supervisor.votes ? [{ name, blocker: blocker() }] : [];
      }
      if (supervisor.isAddingVoters) {
        return [{ name, waitingFor: "to promote the new Raft voters" }];
      }
      return supervisor.isCatchingUp ? [{ name, waitingFor: "to catch up with the Raft log" }] : [];
    },
    async handOver({ operation, timeoutMs }) {
      if (operation !== "leave") return await supervisor.stepDown(timeoutMs);
      const reason = await supervisor.handOver(node, timeoutMs);
      if (reason !== undefined) throw new MycnetError("no_quorum", reason);
    },
    release: (other, timeoutMs) => supervisor.handOver(other, timeoutMs),
  };
}
