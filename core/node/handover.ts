/** Asks a node's holders what depends on it, and has them hand that over. */
import {
  type Absence,
  type Handover,
  type Holder,
  type Holding,
  type Host,
  raceTimeout,
  textOf,
} from "../mod.ts";

/** How long a node that leaves has to hand over its vote, in ms. */
export const leaveHandoverMs = 5000;
/** How long a removal waits for the handover, in ms. The node may be hostile. */
export const removalHandoverMs = 2000;
/** The time between two looks at what a node holds, in ms. */
export const holdingsCheckMs = 200;
/** How long a leave waits for an obstacle to pass, in ms: a host may be restarting. */
export const obstacleMs = 30_000;
/** The part of the timeout that is reserved for a holder to report why it failed, in ms. */
const graceMs = 600;
/** The most holdings that a message names. */
const maxNamed = 5;

/** See {@linkcode Holder.stage}. */
export type Stage = NonNullable<Holder["stage"]>;

/** Returns the stage in which a holder hands over. */
export function stageOf(holder: Holder): Stage {
  return holder.stage ?? "data";
}

/** True for the stages that only end handlers. They have nothing that a leave could move. */
export function endsHandlers(stage: Stage): boolean {
  return stage === "ingress" || stage === "work" || stage === "last";
}

/** Returns the holders of the given stages. */
export function inStage(holders: Iterable<Holder>, ...stages: Stage[]): Holder[] {
  return [...holders].filter((it) => stages.includes(stageOf(it)));
}

/** Lists what an absence would harm. A holder that throws counts: it cannot rule out a loss. */
export function holdingsOf(holders: Iterable<Holder>, absence: Absence): Holding[] {
  return [...holders].flatMap((holder) => {
    try {
      if (absence === "permanent" && endsHandlers(stageOf(holder))) return [];
      return [...holder.holdings(absence)];
    } catch (error) {
      return {
        name: "a plugin's data",
        waitingFor: `to pass a check that fails: ${textOf(error)}`,
        obstacle: `a plugin cannot list what it holds: ${textOf(error)}`,
      };
    }
  });
}

/** Returns what the node must still do before it can restart without harm. */
export function restartCondition(holders: Iterable<Holder>): string | undefined {
  const holdings = holdingsOf(holders, "short");
  return conditionOf(holdings, undefined) ?? conditionOf(holdings, "lost");
}

/** Like {@linkcode restartCondition}, without what only other nodes can do. */
export function catchUpCondition(holders: Iterable<Holder>): string | undefined {
  return conditionOf(holdingsOf(holders, "short"), undefined);
}

function conditionOf(
  holdings: readonly Holding[],
  redundancy: Holding["redundancy"],
): string | undefined {
  const first = holdings.find((it) => it.redundancy === redundancy);
  return first && (first.waitingFor ?? `to hand over ${first.name}`);
}

/** Returns why the node cannot go for good until an operator acts. */
export function firstBlocker(holders: Iterable<Holder>): string | undefined {
  return holdingsOf(holders, "permanent").find((it) => it.blocker !== undefined)?.blocker;
}

/** Returns why a holding does not move. */
export function obstacleOf({ obstacle, blocker }: Holding): string | undefined {
  return obstacle ?? blocker;
}

/** Lists the first few holdings by name. */
export function describeHoldings(holdings: readonly Holding[]): string {
  const names = holdings.slice(0, maxNamed).map((it) => it.name).join(", ");
  return holdings.length > maxNamed ? `${names} and ${holdings.length - maxNamed} more` : names;
}

/** Runs one holder's handover. @returns the reason if it fails. */
export async function tryHandOver(holder: Holder, handover: Handover): Promise<string | undefined> {
  try {
    await holder.handOver?.(handover);
    return undefined;
  } catch (error) {
    return textOf(error);
  }
}

/**
 * Runs the last stage of this node's leave.
 * @returns the reason if the cluster still depends on the node.
 */
export function handOverVote(host: Host, holders: Iterable<Holder>): Promise<string | undefined> {
  const { signal } = new AbortController();
  const timeoutMs = leaveHandoverMs - graceMs;
  const handover: Handover = { operation: "leave", timeoutMs, workMs: 0, signal };
  const attempts = inStage(holders, "vote").map((it) => tryHandOver(it, handover));
  return firstReason(host, attempts, leaveHandoverMs);
}

/**
 * Takes what the cluster needs from another node. It takes at most `timeoutMs`, and never rejects.
 * @returns the reason if the cluster still depends on that node.
 */
export function releaseNode(
  host: Host,
  holders: Iterable<Holder>,
  node: string,
  timeoutMs: number,
): Promise<string | undefined> {
  const release = async (holder: Holder) => await holder.release?.(node, timeoutMs - graceMs);
  return firstReason(host, [...holders].map((it) => release(it).catch(textOf)), timeoutMs);
}

async function firstReason(
  host: Host,
  attempts: readonly Promise<string | undefined>[],
  timeoutMs: number,
): Promise<string | undefined> {
  const late = () => [`the handover took longer than ${Math.ceil(timeoutMs)} ms`];
  const reasons = await raceTimeout(host, timeoutMs, Promise.all(attempts), late);
  return reasons.find((it) => it !== undefined);
}
