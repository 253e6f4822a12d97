/** Drains a node: moves its work to other nodes, and waits for the work in flight. */
import { delivery } from "../contracts/messenger.ts";
import { drained, drainHooks, stayHooks } from "../contracts/node.ts";
import { type Host, raceTimeout } from "../kernel/host.ts";
import type { Kernel } from "../kernel/kernel.ts";
import type { Program } from "./program.ts";

/** The default time for work in flight, in ms. */
export const usualDrainMs = 5000;
/** How long a node that leaves the cluster waits for its data to reach other nodes, in ms. */
const leaveDrainMs = 90_000;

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
  const workMs = limitMs ?? program.running?.services.drainTimeoutMs ?? usualDrainMs;
  const hookMs = limitMs ?? Math.max(workMs, reason === "leave" ? leaveDrainMs : usualDrainMs);
  const { promise: moved, resolve } = Promise.withResolvers<unknown>();
  // First, so that they see the work on shards that are about to move.
  const needed = Promise.allSettled([...kernel.live(stayHooks)].map((hook) => hook(workMs, moved)));
  const hooks = [...kernel.live(drainHooks)];
  resolve(Promise.allSettled(hooks.map((hook) => hook(hookMs, reason === "restart", workMs))));
  // A plugin that a reload restarts must not take work again. It has none to wait for.
  kernel.live(drainHooks).each((hook) => {
    if (!hooks.includes(hook)) void Promise.allSettled([hook(0, reason === "restart", 0)]);
  });
  await Promise.all([program.drain(limitMs, moved, needed), moved, needed]);
  // A node that stops leaves its stored messages for the next start.
  if (reason === "drain") {
    const leftMs = () => Math.max(0, (limitMs ?? usualDrainMs) - (host.now() - sinceMs));
    const deliveries = kernel.get(delivery);
    await raceTimeout(host, leftMs(), Promise.all([...withdrawals].map((it) => it())), () => []);
    await deliveries.delivered(leftMs());
  }
  host.emit(drained, undefined);
}
