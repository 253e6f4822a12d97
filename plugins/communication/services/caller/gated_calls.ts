/** What calls to services and to sessions do alike at a link's gate (`CallGate`). */
import type { CallGate, Failure, GatedCall, PeerLink } from "../../../../core/mod.ts";
import type { CallPlan } from "./attempts.ts";

/** The failure of a call that has waited at a gate in vain. */
export const gateRefusal: Failure = {
  code: "overloaded",
  message: "the node or the link to it cannot take all calls, so this one was not sent",
  mayHaveRun: false,
  remedy: "Add nodes, or make fewer or smaller calls. Give urgent calls a higher priority.",
};

/** Returns the gate that a call passes. Critical calls and streams pass none. */
export function gateOf(
  link: PeerLink,
  { priority = "normal", target }: CallPlan,
): CallGate | undefined {
  const isExempt = priority === "critical" || target.streaming || target.uploads;
  return isExempt ? undefined : link.gate?.(priority);
}

/** Returns the gate at which a call must wait, if any. */
export function closedGate(link: PeerLink, plan: CallPlan): CallGate | undefined {
  const gate = gateOf(link, plan);
  return gate?.isOpen === false ? gate : undefined;
}

/** Returns what decides a call's place at a gate. */
export function placeAtGate(plan: CallPlan, spentMs: number): Omit<GatedCall, "resume" | "refuse"> {
  return { client: plan.plainMetadata?.client, leftMs: plan.timeoutMs - spentMs };
}
