/** What the tests of membership among real processes ask nodes and their logs. */
import type { Member } from "../../core/contracts/membership.ts";
import { ask, logLines, type RunningProcess } from "./cluster.ts";
import { waitFor } from "./wait.ts";

/** A member as the endpoint tells of it. */
export type ListedMember = Omit<Member, "phi" | "distanceMs">;

/** This node's own gossip, as its endpoint tells of it. */
export interface OwnGossip {
  readonly incarnation: number;
  readonly status: string;
  readonly healthScore: number;
  readonly counters: Readonly<Record<string, number>>;
}

/** Everybody whom a node knows, by id. */
export async function membersOf(
  node: RunningProcess,
): Promise<Readonly<Record<string, ListedMember>>> {
  const { members } = await (await ask(node, "/api/v1/network/members")).json();
  return Object.fromEntries((members as ListedMember[]).map((it) => [it.id, it]));
}

/** A node's own gossip. */
export async function gossipOf(node: RunningProcess): Promise<OwnGossip> {
  return await (await ask(node, "/api/v1/network/gossip")).json();
}

/** Waits until each of these nodes sees each of these members in a state. */
export async function allSee(
  nodes: readonly RunningProcess[],
  ids: readonly string[],
  state: ListedMember["state"],
): Promise<void> {
  const statesAt = async (node: RunningProcess) => {
    const members = await membersOf(node);
    return ids.map((id) => ({ at: node.id, id, state: members[id]?.state }));
  };
  await waitFor(
    `${ids} to be ${state}`,
    async () => (await Promise.all(nodes.map(statesAt))).flat(),
    (seen) => seen.every((it) => it.state === state),
  );
}

/** Waits until a counter of each of these nodes has risen by so much. */
export async function counted(
  nodes: readonly RunningProcess[],
  counter: string,
  by: number,
): Promise<void> {
  await Promise.all(nodes.map(async (node) => {
    const read = async () => (await gossipOf(node)).counters[counter]!;
    const goal = await read() + by;
    await waitFor(`${counter} of ${node.id} to reach ${goal}`, read, (count) => count >= goal);
  }));
}

/** The ids of members that a node called failed since a time (wall-clock ms). */
export function failuresAt(node: RunningProcess, sinceMs: number = 0): string[] {
  return logLines(node)
    .filter((line) =>
      line.message === "Member failed." && Date.parse(String(line["@timestamp"])) >= sinceMs
    )
    .map((line) => String(line.node));
}
