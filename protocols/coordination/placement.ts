/**
 * Chooses the voters of a coordination group.
 *
 * Three voters survive one failure, and five survive two. An even number tolerates no more than the
 * odd number below it and costs more, so the count is kept odd. A node becomes a voter only once it
 * has the log, and a lost voter keeps its vote until it can be replaced, so a change never weakens
 * the group. One change is made at a time.
 *
 * Voters are spread over datacenters, then racks, then machines. A healthy group swaps a voter for
 * a learner when that evens the spread, so the order in which nodes started does not matter.
 *
 * Three full nodes in one datacenter and one in each of two others give the first a majority of
 * five votes. Three voters survive the loss of any datacenter, but of fewer nodes, so the group
 * shrinks to three only if the operator has configured that. If the three share a machine, it does so
 * by default, since one failure would end the quorum of five.
 */

/** A Raft member, as the leader sees it. */
export interface PlacedMember {
  /** The member id, generated with its log. */
  readonly id: number;
  /** The node that hosts it. */
  readonly node: string;
  /** True for a voter, false for a learner. */
  readonly votes: boolean;
  /** Whether it is responsive and its log is up to date. */
  readonly isCaughtUp: boolean;
  /** Time since last contact, in ms. */
  readonly silentMs: number;
  /** Its node was removed from the cluster, or has lost this member's log. */
  readonly isGone: boolean;
  /** Its failure domain, such as datacenter and rack. */
  readonly place: string;
  /** Its datacenter, if it has one. */
  readonly datacenter?: string | undefined;
  /** Its machine, if that is known. */
  readonly machine?: string | undefined;
  /** True for the leader, which is not swapped. */
  readonly leads?: boolean | undefined;
}

/** Where a node is. */
export type VoterPlace = Pick<PlacedMember, "place" | "datacenter" | "machine">;

/** The voters in one datacenter, and whether the group can do without them. */
export interface DatacenterQuorum {
  /** The datacenter's name. Absent for voters that have none, or whose datacenter is not known. */
  readonly name?: string;
  /** The ids of its voters. */
  readonly voters: readonly string[];
  /** True if the healthy voters elsewhere are a quorum. */
  readonly survivesLoss: boolean;
}

/** The desired shape of a Raft group. */
export interface PlacementPolicy {
  /** The number of voters: 1, 3, 5 or 7. */
  readonly voters: number;
  /** True if the operator has set `voters`. */
  readonly isConfigured?: boolean | undefined;
  /** Time without contact after which a member is replaced, in ms. */
  readonly replaceAfterMs: number;
}

/** The number of learners kept ready to replace a lost voter. */
export const spareMembers = 2;

/** Returns the default number of voters: as many as the full nodes allow, up to five. */
export function usualVoters(fullNodes: number): number {
  return fullNodes >= 5 ? 5 : fullNodes >= 3 ? 3 : 1;
}

/**
 * Plans the next membership change.
 * @returns the new list, or undefined if no change is needed or possible now.
 */
export function nextMembers(
  members: readonly PlacedMember[],
  policy: PlacementPolicy,
): readonly PlacedMember[] | undefined {
  const { replaceAfterMs, isConfigured } = policy;
  const isLost = (it: PlacedMember) => it.isGone || it.silentMs >= replaceAfterMs;
  const voters = members.filter((it) => it.votes);
  const learners = members.filter((it) => !it.votes && !isLost(it));
  const chosen = voters.filter((it) => !isLost(it));
  const living = chosen.length;
  const isCapped = !isConfigured && onlyThreeSurviveMachine([...voters, ...learners]);
  const wanted = isCapped ? Math.min(3, policy.voters) : policy.voters;
  while (chosen.length < wanted) {
    const next = leastCrowded(
      learners.filter((it) => it.isCaughtUp && !chosen.includes(it)),
      chosen,
    );
    if (next === undefined) break;
    chosen.push(next);
  }
  // A lost voter that may return keeps its vote until it is replaced.
  const missed = voters.filter((it) => isLost(it) && !it.isGone);
  chosen.push(...missed.slice(0, Math.max(0, voters.length - chosen.length)));
  const isGrowing = chosen.length > voters.length && chosen.length > living;
  if (isGrowing && chosen.length % 2 === 0) chosen.pop();
  // The machine of a member that is down may be unknown, which must not undo the cap.
  const keepsSpread = !isConfigured && voters.length >= 3 && survivesAnyMachine(voters);
  while (keepsSpread && chosen.length >= voters.length + 2 && !survivesAnyMachine(chosen)) {
    chosen.splice(-2);
  }

  const next = [
    ...chosen.map((it) => ({ ...it, votes: true })),
    ...learners.filter((it) => !chosen.includes(it)),
  ];
  const isSame = next.length === members.length &&
    next.every(({ id, votes }) => members.some((it) => it.id === id && it.votes === votes));
  if (!isSame) return next;
  const swapped = rebalanced(members);
  if (swapped !== undefined || !(isConfigured || isCapped)) return swapped;
  return withFewerVoters(members, wanted, isCapped ? "machine" : "datacenter");
}

/** True if every known machine has only a minority of these voters. */
function survivesAnyMachine(voters: readonly VoterPlace[]): boolean {
  return voters.every((it) => 2 * countIn(voters, "machine", it) < voters.length);
}

/** True if three voters can survive the loss of any machine, and five cannot. */
function onlyThreeSurviveMachine(members: readonly VoterPlace[]): boolean {
  return members.length >= 5 && canSpread(members, 3, "machine") &&
    !canSpread(members, 5, "machine");
}

/**
 * Whether a group should accept another node as a learner.
 * @param newcomer where that node is. A full group still accepts one that improves its spread.
 */
export function hasRoom(
  members: readonly PlacedMember[],
  policy: PlacementPolicy,
  newcomer?: VoterPlace,
): boolean {
  const { voters, replaceAfterMs } = policy;
  const present = members.filter((it) => !it.isGone && it.silentMs < replaceAfterMs);
  if (present.length < voters + spareMembers) return true;
  if (newcomer === undefined) return false;
  const { datacenter } = newcomer;
  if (datacenter !== undefined && !present.some((it) => it.datacenter === datacenter)) return true;
  const improves = (it: VoterPlace) => crowdedVoter(present, it) !== undefined;
  return improves(newcomer) &&
    !present.some((it) => !it.votes && it.datacenter === datacenter && improves(it));
}

/** Says for each datacenter whether the quorum survives its loss. Empty if no voter has one. */
export function quorumByDatacenter(
  voters: readonly Pick<PlacedMember, "node" | "datacenter" | "isCaughtUp">[],
): DatacenterQuorum[] {
  if (voters.every((it) => it.datacenter === undefined)) return [];
  return [...new Set(voters.map((it) => it.datacenter))].sort().map((name) => ({
    ...(name === undefined ? {} : { name }),
    voters: voters.filter((it) => it.datacenter === name).map((it) => it.node),
    survivesLoss:
      voters.filter((it) => it.datacenter !== name && it.isCaughtUp).length > voters.length / 2,
  }));
}

/** True if `count` voters can be chosen so that the loss of any such domain leaves a quorum. */
function canSpread(
  members: readonly VoterPlace[],
  count: number,
  domain: keyof VoterPlace,
): boolean {
  const groups = Map.groupBy(members, (it) => it[domain]);
  if (groups.has(undefined)) return false;
  const most = (count - 1) >> 1;
  return groups.values().reduce((sum, it) => sum + Math.min(it.length, most), 0) >= count;
}

/** Takes votes from a healthy group, if only a smaller one survives the loss of any such domain. */
function withFewerVoters(
  members: readonly PlacedMember[],
  count: number,
  domain: keyof VoterPlace,
): PlacedMember[] | undefined {
  const voters = members.filter((it) => it.votes);
  if (count >= voters.length || !voters.every((it) => it.isCaughtUp)) return undefined;
  if (canSpread(voters, voters.length, domain) || !canSpread(voters, count, domain)) {
    return undefined;
  }
  const kept = voters.filter((it) => it.leads);
  while (kept.length < count) {
    kept.push(leastCrowded(voters.filter((it) => !kept.includes(it)), kept)!);
  }
  return members.map((it) => ({ ...it, votes: kept.includes(it) }));
}

function countIn(members: readonly VoterPlace[], key: keyof VoterPlace, of: VoterPlace): number {
  return of[key] === undefined ? 0 : members.filter((it) => it[key] === of[key]).length;
}

function byCrowd(among: readonly VoterPlace[]): (a: VoterPlace, b: VoterPlace) => number {
  return (a, b) =>
    countIn(among, "datacenter", a) - countIn(among, "datacenter", b) ||
    countIn(among, "place", a) - countIn(among, "place", b) ||
    countIn(among, "machine", a) - countIn(among, "machine", b);
}

function leastCrowded(
  candidates: readonly PlacedMember[],
  chosen: readonly PlacedMember[],
): PlacedMember | undefined {
  return candidates.toSorted(byCrowd(chosen))[0];
}

/** Returns the voter that a candidate should replace, if the swap evens the spread. */
function crowdedVoter(
  members: readonly PlacedMember[],
  candidate: VoterPlace,
): PlacedMember | undefined {
  const voters = members.filter((it) => it.votes);
  // With two datacenters one has the majority anyway, so a swap would only slow commits down.
  const isWide = new Set(members.flatMap((it) => it.datacenter ?? [])).size >= 3;
  const evens = (key: keyof VoterPlace, voter: VoterPlace) =>
    countIn(voters, key, voter) - countIn(voters, key, candidate) >= 2;
  // A swap that crowds a rack would be undone by the next.
  const keepsRacks = (voter: VoterPlace) =>
    voter.place === candidate.place ||
    countIn(voters, "place", voter) > countIn(voters, "place", candidate);
  const evensMachines = (voter: VoterPlace) =>
    candidate.machine !== undefined && evens("machine", voter) && keepsRacks(voter);
  return voters.toSorted(byCrowd(voters)).findLast((it) =>
    !it.leads &&
    (it.datacenter === candidate.datacenter
      ? evens("place", it) || evensMachines(it)
      : isWide && candidate.datacenter !== undefined && evens("datacenter", it))
  );
}

function rebalanced(members: readonly PlacedMember[]): PlacedMember[] | undefined {
  const voters = members.filter((it) => it.votes);
  if (!voters.every((it) => it.isCaughtUp)) return undefined;
  const learners = members.filter((it) => !it.votes && it.isCaughtUp);
  for (const learner of learners.toSorted(byCrowd(voters))) {
    const voter = crowdedVoter(members, learner);
    if (voter === undefined) continue;
    return members.map((it) => it === voter || it === learner ? { ...it, votes: !it.votes } : it);
  }
  return undefined;
}

/**
 * Swaps a voter that is stopping for a caught-up learner. One in another datacenter must not give
 * that a majority, since the swap may never be undone.
 * @returns the new list, or undefined if there is no such learner or the new voters have no quorum.
 */
export function membersWithSubstitute(
  node: string,
  members: readonly PlacedMember[],
): readonly PlacedMember[] | undefined {
  const voter = members.find((it) => it.node === node && it.votes);
  if (voter === undefined) return undefined;
  const staying = members.filter((it) => it.votes && it !== voter);
  const learners = members.filter((it) =>
    !it.votes && it.isCaughtUp && !it.isGone && it.node !== node
  );
  const near = learners.filter((it) => it.datacenter === voter.datacenter);
  const inMinority = learners.filter((it) =>
    2 * countIn(staying, "datacenter", it) < staying.length - 1
  );
  const learner = leastCrowded(near, staying) ?? leastCrowded(inMinority, staying);
  if (learner === undefined) return undefined;
  const voters = [...staying, learner];
  if (voters.filter((it) => it.isCaughtUp).length * 2 <= voters.length) return undefined;
  return members.map((it) => ({ ...it, votes: voters.includes(it) }));
}
