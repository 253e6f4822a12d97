/**
 * Reports members that a misspelt tag leaves unconfined.
 *
 * A rule that matches most of a fleet looks correct, while the devices of one mistyped token keep
 * the default permissions. Other unconfined workers are normal, so only a near miss is reported.
 */
import { type Actor, type AllowRule, NodePermissions } from "@mycnet/protocols/policy";
import type { Policy } from "../../../../core/mod.ts";

/** Shorter words are often labels that differ by one letter on purpose, as in `zone-a`. */
const minWordLength = 4;

/** Describes the members whose tags nearly match a confining rule. */
export function misspeltTagsProblem(policy: Policy, members: Iterable<Actor>): string | undefined {
  const rules = policy.rules?.allow ?? [];
  const reports: string[] = [];
  for (const member of members) {
    if (member.type === "sclerotia" || policy.isConfined(member)) continue;
    const report = describeNearMiss(rules, member);
    if (report !== undefined) reports.push(report);
  }
  if (reports.length === 0) return undefined;
  const more = reports.length > 1 ? ` (and ${reports.length - 1} more like it)` : "";
  return `${reports.sort()[0]}${more}: stop it and invite it again with --id and --tag, or, if ` +
    "its tag is intended, add a rule with that tag";
}

/** True if two different tags, as `name=value`, are the same but for case and slips in words. */
export function isMisspelling(tag: string, wanted: string): boolean {
  const parts = partsOf(tag);
  const wantedParts = partsOf(wanted);
  if (tag === wanted || parts.length !== wantedParts.length) return false;
  return wantedParts.every((word, at) => {
    if (word === parts[at]) return true;
    return word.length >= minWordLength && /^[a-z]/.test(word) && isOneEditApart(word, parts[at]);
  });
}

function describeNearMiss(rules: readonly AllowRule[], member: Actor): string | undefined {
  const held = tagList(member);
  const unknown = held.filter((tag) => !rules.some((rule) => tagList(rule).includes(tag)));
  for (const [at, rule] of rules.entries()) {
    if (!rule.only) continue;
    for (const [name, value] of Object.entries(rule.tags ?? {})) {
      const wanted = `${name}=${value}`;
      const misspelt = unknown.find((tag) => isMisspelling(tag, wanted));
      if (misspelt === undefined) continue;
      const corrected = {
        id: member.id,
        type: member.type,
        tags: { ...member.tags, [name]: value },
      };
      if (!new NodePermissions({ allow: [rule] }, corrected).isConfined) continue;
      return `${member.id} is not confined, because it has the tag ${misspelt} and ` +
        `plugins.policy.allow[${at}] asks for ${wanted}`;
    }
  }
  return undefined;
}

function tagList({ tags = {} }: Pick<AllowRule, "tags">): string[] {
  return Object.entries(tags).map(([name, value]) => `${name}=${value}`);
}

/** Splits a tag into its words and what stands between them. */
function partsOf(tag: string): string[] {
  return tag.toLowerCase().split(/([^a-z]+)/);
}

/** True if one letter is added, dropped or replaced, or two neighbours are swapped. */
function isOneEditApart(a: string, b: string): boolean {
  let at = 0;
  while (at < a.length && a[at] === b[at]) at++;
  const restA = a.slice(at);
  const restB = b.slice(at);
  if (restA.slice(1) === restB || restA === restB.slice(1)) return true;
  if (restA.slice(1) === restB.slice(1)) return true;
  return restA[0] === restB[1] && restA[1] === restB[0] && restA.slice(2) === restB.slice(2);
}
