/** What calls to services and to sessions do alike at a link's gate (`CallGate`). */
import type { CallGate, Failure, GatedCall, PeerLink } from "../../../../core/mod.ts";
import type { CallPlan } from "./attempts.ts";

/** The failure of a call that has waited at a gate in vain. */
export const gateRefusal: Failure = {
  code: "overloaded",
  message: "the node cannot keep up with its calls, so this one was not sent",
  mayHaveRun: false,
  remedy: "Add nodes, or make fewer concurrent calls. Give urgent calls a higher priority.",
};

/** Returns the gate at which a call must wait, if any. Critical calls and streams never do. */
export function closedGate(
  { gate }: PeerLink,
  { priority, target }: CallPlan,
): CallGate | undefined {
  if (gate === undefined || gate.isOpen) return undefined;
  return priority === "critical" || target.streaming || target.uploads ? undefined : gate;
}

/** Returns what decides a call's place at a gate. */
export function placeAtGate(plan: CallPlan, spentMs: number): Omit<GatedCall, "resume" | "refuse"> {
  return {
    priority: plan.priority ?? "normal",
    client: plan.plainMetadata?.client,
    leftMs: plan.timeoutMs - spentMs,
  };
}
