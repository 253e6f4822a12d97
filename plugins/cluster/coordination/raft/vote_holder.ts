/** A node's Raft vote as a holder. */
import { membersWithSubstitute, type PlacedMember } from "@mycnet/protocols/coordination";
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
  // Followers need no link to each other.
  const isRunning = (id: string): boolean =>
    id === node || peers.link(id) !== undefined || peers.get(id)?.state === "alive";
  return {
    stage: "vote",
    holdings(absence): Holding[] {
      if (absence === "permanent") {
        return supervisor.votes ? [{ name, blocker: blocker() }] : [];
      }
      if (supervisor.isAddingVoters) {
        return [{ name, waitingFor: "to promote the new Raft voters" }];
      }
      if (supervisor.isCatchingUp) return [{ name, waitingFor: "to catch up with the Raft log" }];
      if (!supervisor.votes) return [];
      const members = supervisor.presence.members().map((it) => ({
        ...it,
        isCaughtUp: it.isCaughtUp && !it.isGone && isRunning(it.node),
      }));
      return quorumHoldings(node, members, supervisor.hasLeader);
    },
    async handOver({ operation, timeoutMs }) {
      if (operation !== "leave") return await supervisor.stepDown(timeoutMs);
      const reason = await supervisor.handOver(node, timeoutMs);
      if (reason !== undefined) throw new MycnetError("no_quorum", reason);
    },
    release: (other, timeoutMs) => supervisor.handOver(other, timeoutMs),
  };
}

/** Lists the vote of a node without which the group would have no quorum. */
function quorumHoldings(
  node: string,
  members: readonly PlacedMember[],
  hasLeader: boolean,
): Holding[] {
  const voters = members.filter((it) => it.votes);
  const absent = voters.filter((it) => !it.isCaughtUp);
  const spare = voters.length - absent.length - (Math.floor(voters.length / 2) + 1);
  if (spare > 0) return [];
  if (spare === 0 && membersWithSubstitute(node, members) !== undefined) return [];
  // A quorum that is already lost needs no protection, and its repair may need a restart.
  const isLost = spare < 0 && !hasLeader;
  if (voters.length < 3 || isLost) return [{ name, redundancy: "none" }];
  const names = absent.map((it) => `"${it.node}"`).join(", ");
  const waitingFor = `to keep its Raft vote until other voters are back in sync: ${names}`;
  return [{ name, redundancy: "lost", waitingFor }];
}
