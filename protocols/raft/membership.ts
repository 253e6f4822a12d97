/**
 * Raft group membership, its encoding, and quorum arithmetic.
 *
 * A membership lists voters and learners. A change of voters passes through joint consensus, which
 * has both the old and the new list and needs a majority of each (dissertation, section 4.3). So
 * two disjoint quorums never exist. A member uses the latest membership in its log, committed or
 * not.
 */
import { isNodeId } from "../identity.ts";
import { decodeUtf8, encodeUtf8 } from "../utf8.ts";
import { ByteReader, ByteWriter } from "./bytes.ts";

/** One member of a group. */
export interface RaftMember {
  /** The member id, generated with its log. A node that loses its log becomes a new member. */
  readonly id: number;
  /** The node that hosts it. */
  readonly node: string;
  /** True for a voter. A learner (false) receives the log but does not count towards quorum. */
  readonly votes: boolean;
}

/** The members of a group: a "configuration" in the Raft dissertation. */
export interface RaftMembership {
  /** The members; during a change, the new members. */
  readonly members: readonly RaftMember[];
  /** The old members, during joint consensus. */
  readonly previous?: readonly RaftMember[];
}

/** Limits of a membership. */
export const membershipLimits = {
  /** Members, voters and learners together. */
  members: 64,
  /** Maximum voters. More would slow commits for no practical gain in fault tolerance. */
  voters: 7,
} as const;

/** Returns all members that get the log, old and new, without duplicates. */
export function everyMember({ members, previous }: RaftMembership): readonly RaftMember[] {
  if (previous === undefined) return members;
  const ids = new Set(members.map(({ id }) => id));
  return [...members, ...previous.filter(({ id }) => !ids.has(id))];
}

/** Returns the ids of the voters in the old or the new list. */
export function voterIds({ members, previous = [] }: RaftMembership): readonly number[] {
  return [
    ...new Set([...members, ...previous].filter(({ votes }) => votes).map(({ id }) => id)),
  ];
}

/**
 * Returns the highest value that a quorum has reached; during joint consensus, both quorums. Used
 * for the commit index, CheckQuorum and ReadIndex rounds.
 * @param reached returns a voter's value.
 */
export function agreed(membership: RaftMembership, reached: (id: number) => number): number {
  const { members, previous } = membership;
  const now = ofMajority(members, reached);
  return previous === undefined ? now : Math.min(now, ofMajority(previous, reached));
}

function ofMajority(members: readonly RaftMember[], reached: (id: number) => number): number {
  const values: number[] = []; // Descending. Insertion sort beats `sort` for at most 7 values.
  for (const { id, votes } of members) {
    if (!votes) continue;
    const value = reached(id);
    let at = values.length;
    for (; at > 0 && values[at - 1]! < value; at--) values[at] = values[at - 1]!;
    values[at] = value;
  }
  return values[values.length >> 1] ?? -Infinity;
}

/** True if both lists have the same voters, and thus the same quorums. */
export function sameVoters(a: readonly RaftMember[], b: readonly RaftMember[]): boolean {
  const ids = (members: readonly RaftMember[]) => [...voterIds({ members })].sort().join();
  return ids(a) === ids(b);
}

/** Validates a list of members. Returns a message, or undefined if it is valid. */
export function memberProblem(members: readonly RaftMember[]): string | undefined {
  const { members: most, voters } = membershipLimits;
  if (members.length > most) return `at most ${most} members expected, not ${members.length}`;
  const voting = members.filter(({ votes }) => votes).length;
  if (voting > voters) return `at most ${voters} voters expected, not ${voting}`;
  if (voting === 0 && members.length > 0) return "a voter expected";
  const ids = new Set(members.map(({ id }) => id));
  if (ids.size < members.length) return "unique ids expected";
  for (const { id, node } of members) {
    if (!Number.isSafeInteger(id) || id < 1) return `an id from 1 to 2^53-1 expected, not ${id}`;
    if (!isNodeId(node)) return `the id of a node expected, not ${JSON.stringify(node)}`;
  }
  return undefined;
}

/**
 * Encodes the payload of a membership entry. Sizes are in bytes:
 *
 * ```text
 * lists    1   1, or 2 during joint consensus: the new members, then the previous ones
 * and for each list
 * count    1
 * members      id (8), votes (1: 0 or 1), length of the node's id (1), the node's id
 * ```
 */
export function encodeMembership({ members, previous }: RaftMembership): Uint8Array<ArrayBuffer> {
  const lists = previous === undefined ? [members] : [members, previous];
  const writer = new ByteWriter(256).byte(lists.length);
  for (const list of lists) {
    writer.byte(list.length);
    for (const { id, node, votes } of list) {
      const name = encodeUtf8(node);
      writer.number(id).byte(votes ? 1 : 0).byte(name.length).bytes(name);
    }
  }
  return writer.finish();
}

/**
 * Decodes a membership entry.
 * @throws {TypeError} if it is malformed.
 */
export function decodeMembership(bytes: Uint8Array): RaftMembership {
  const reader = new ByteReader(bytes);
  const lists = reader.byte("lists", 2);
  if (lists === 0) throw new TypeError("lists: 1 or 2 expected");
  const members = readMembers(reader);
  const membership = lists === 1 ? { members } : { members, previous: readMembers(reader) };
  reader.end();
  return membership;
}

function readMembers(reader: ByteReader): RaftMember[] {
  const members = Array.from({ length: reader.byte("count", membershipLimits.members) }, () => {
    const id = reader.number("id", 1);
    const votes = reader.byte("votes", 1) === 1;
    const node = decodeUtf8(reader.bytes(reader.byte("length"), "node"));
    return { id, node, votes };
  });
  const problem = memberProblem(members);
  if (problem !== undefined) throw new TypeError(`members: ${problem}`);
  return members;
}
