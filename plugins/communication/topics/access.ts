/** Asks the policy about the subjects and filters of topics. */
import type { Actor } from "@mycnet/protocols/policy";
import type { Policy, TopicFilter } from "../../../core/mod.ts";

/** Returns why a node may use no value that a filter or subject matches, and logs that. */
export function checkTopic(
  policy: Policy,
  node: Actor,
  act: "publish" | "subscribe",
  filter: TopicFilter,
): string | undefined {
  if (!policy.isConfined(node)) return undefined;
  return policy.check(node, act, filter[0] ?? "", { params: filter.slice(1) });
}

/** Like {@linkcode checkTopic}, but logs nothing, since the node has not tried to publish. */
export function mayPublish(policy: Policy, node: Actor, filter: TopicFilter): boolean {
  if (!policy.isConfined(node)) return true;
  return !policy.refusal(node, "publish", filter[0] ?? "", { params: filter.slice(1) });
}

/** True if a node may receive a value. A wider subscription is no offence, so nothing is logged. */
export function mayReceive(policy: Policy, node: Actor, subject: TopicFilter): boolean {
  if (!policy.isConfined(node)) return true;
  return !policy.refusal(node, "subscribe", subject[0] ?? "", { params: subject.slice(1) });
}
