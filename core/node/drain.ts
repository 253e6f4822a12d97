/** Drains a node: moves its work to other nodes, and waits for the work in flight. */
import {
  drained,
  type Handover,
  type Holder,
  holders,
  type Host,
  type Kernel,
  raceTimeout,
  stayHooks,
  topics,
} from "../mod.ts";
import { type Stage, stageOf, tryHandOver } from "./handover.ts";
import type { Program } from "./program.ts";

/** The default time for work in flight, in ms. */
export const usualDrainMs = 5000;
/** How long a node that leaves the cluster waits for its data to reach other nodes, in ms. */
const leaveDrainMs = 90_000;
/** How long a drain still waits for a holder that has passed its timeout, in ms. */
const overrunMs = 10_000;
/** The time for the output, even if the work has used up the default timeout, in ms. */
const minOutputMs = 1000;
/** The time for the vote, which comes on top of the timeout, in ms. */
const voteMs = 2000;

/** The parts of a node that a drain uses. */
export interface DrainedNode {
  readonly host: Host;
  readonly kernel: Kernel;
  readonly program: Program;
  /** Each withdraws the node from one election. */
  readonly withdrawals: ReadonlySet<() => unknown>;
}

/**
 * Drains a node.
 * @param reason `drain` if it keeps running. Otherwise it stops next: to `restart`, or to `leave`.
 * @param limitMs the caller's timeout, if any.
 */
export async function drainNode(
  { host, kernel, program, withdrawals }: DrainedNode,
  reason: "drain" | "restart" | "leave",
  limitMs?: number,
): Promise<void> {
  const sinceMs = host.now();
  const workMs = limitMs ?? program.drainTimeoutMs ?? usualDrainMs;
  const timeoutMs = limitMs ?? Math.max(workMs, reason === "leave" ? leaveDrainMs : usualDrainMs);
  const operation = reason === "restart" ? "stop" : "drain";
  const { signal } = new AbortController();
  const handover: Handover = { operation, timeoutMs, workMs, signal };
  const { promise: moved, resolve } = Promise.withResolvers<unknown>();
  // First, so that they see the work on shards that are about to move.
  const needed = Promise.allSettled([...kernel.live(stayHooks)].map((hook) => hook(workMs, moved)));
  resolve(runStage(host, kernel, "data", handover));
  let finished: Promise<void> | undefined;
  const finish = () => finished ??= finishSubscriptions({ host, kernel, program }, sinceMs);
  const waits = {
    busy: moved,
    needed,
    finishSubscriptions: reason === "drain" ? undefined : finish,
  };
  await Promise.all([program.drain(limitMs, waits), moved, needed]);
  await waits.finishSubscriptions?.();

  const leftMs = () => Math.max(0, (limitMs ?? usualDrainMs) - (host.now() - sinceMs));
  if (reason === "drain") {
    await raceTimeout(host, leftMs(), Promise.all([...withdrawals].map((it) => it())), () => []);
  }
  const outputMs = limitMs === undefined ? Math.max(leftMs(), minOutputMs) : leftMs();
  await runStage(host, kernel, "output", { ...handover, timeoutMs: outputMs });
  await runVoteStage(host, kernel, operation);
  host.emit(drained, undefined);
}

/**
 * Lets the handlers of topics finish what has arrived. Subscriptions last through a drain, so only
 * a stop does this, with what the drain has left of its time.
 */
export async function finishSubscriptions(
  { host, kernel, program }: Omit<DrainedNode, "withdrawals">,
  stopSinceMs: number,
): Promise<void> {
  const leftMs = (program.drainTimeoutMs ?? usualDrainMs) - (host.now() - stopSinceMs);
  const finished = Promise.all(Array.from(kernel.live(topics), (it) => it.finish()));
  await raceTimeout(host, Math.max(leftMs, minOutputMs), finished, () => []);
}

/** Runs the last stage of a stop or a drain. */
export function runVoteStage(
  host: Host,
  kernel: Kernel,
  operation: "stop" | "drain",
): Promise<void> {
  const { signal } = new AbortController();
  return runStage(host, kernel, "vote", { operation, timeoutMs: voteMs, workMs: 0, signal });
}

/** Has the holders of a stage hand over. A failure is logged, and stops nothing. */
async function runStage(
  host: Host,
  kernel: Kernel,
  stage: Stage,
  handover: Handover,
): Promise<void> {
  const limitMs = handover.timeoutMs + overrunMs;
  const late = () => `it took longer than ${Math.round(limitMs)} ms`;
  const run = async (holder: Holder, plugin: string, request: Handover): Promise<void> => {
    const reason = await raceTimeout(host, limitMs, tryHandOver(holder, request), late);
    if (reason !== undefined) host.log.warn("A plugin's handover failed", { plugin, reason });
  };
  const present = new Set(kernel.live(holders));
  const running: Promise<void>[] = [];
  kernel.live(holders).each((holder, plugin) => {
    if (stageOf(holder) !== stage) return;
    if (present.has(holder)) running.push(run(holder, plugin, handover));
    // A plugin that a reload restarts must not take work again. It has none to wait for.
    else void run(holder, plugin, { ...handover, timeoutMs: 0, workMs: 0 });
  });
  await Promise.all(running);
}
