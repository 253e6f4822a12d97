/**
 * Reports confining rules that match no member.
 *
 * A rule with a misspelt tag or id confines nobody, and its devices keep the default permissions.
 * A rule that has matched once is spelt correctly, so its devices may all be switched off.
 */
import { type Actor, type AllowRule, NodePermissions } from "@mycnet/protocols/policy";
import type { Host, Policy } from "../../../../core/mod.ts";
import type { Directory } from "./directory.ts";

/** How long a rule may wait for its first device, while no member could be the one meant, in ms. */
export const firstDeviceMs = 10 * 60_000;
/** The most rules that a report names. */
const maxNamed = 3;

interface UnmatchedDependencies {
  readonly host: Host;
  readonly policy: Policy;
  readonly directory: Directory;
}

/** The check on one full node. */
export class UnmatchedRules {
  readonly #dependencies: UnmatchedDependencies;
  #rules: readonly AllowRule[] = [];
  /** When each selector of a confining rule was configured, or "matched". */
  #selectors = new Map<string, number | "matched">();

  constructor(dependencies: UnmatchedDependencies) {
    this.#dependencies = dependencies;
  }

  /** Checks the rules against a member whose record has arrived. */
  recordChanged(node: string): void {
    this.#followPolicy();
    this.#match(node);
  }

  /** Describes the rules that have never matched. */
  get problem(): string | undefined {
    this.#followPolicy();
    if (this.#selectors.values().every((it) => it === "matched")) return undefined;
    const nowMs = this.#dependencies.host.now();
    const waitMs = this.#hasUnconfinedMember() ? 0 : firstDeviceMs;
    const names = this.#rules.flatMap((rule, at) => {
      const since = rule.only ? this.#selectors.get(selectorOf(rule)) : undefined;
      const isDue = typeof since === "number" && nowMs - since >= waitMs;
      return isDue ? [`plugins.policy.allow[${at}] ${selectorOf(rule)}`] : [];
    });
    if (names.length === 0) return undefined;
    const more = names.length > maxNamed ? ` and ${names.length - maxNamed} more` : "";
    return `no member matches the rule ${names.slice(0, maxNamed).join(", ")}${more}, so its ` +
      '"only" confines nobody: compare it with the ids and tags in `mycnet peers`';
  }

  #followPolicy(): void {
    const { host, policy, directory } = this.#dependencies;
    const rules = policy.rules?.allow;
    if (rules === undefined || rules === this.#rules) return;
    this.#rules = rules;
    const selectors = rules.filter((it) => it.only).map(selectorOf);
    this.#selectors = new Map(selectors.map((it) => [it, this.#selectors.get(it) ?? host.now()]));
    for (const node of directory.nodes()) this.#match(node);
  }

  #match(node: string): void {
    if (this.#selectors.values().every((it) => it === "matched")) return;
    const member = this.#dependencies.directory.signer(node);
    if (member === undefined) return;
    for (const rule of this.#rules) {
      if (confines(rule, member)) this.#selectors.set(selectorOf(rule), "matched");
    }
  }

  #hasUnconfinedMember(): boolean {
    const { policy, directory } = this.#dependencies;
    return directory.records().some(({ node }) => {
      const member = directory.signer(node);
      return member !== undefined && confines({ only: true }, member) && !policy.isConfined(member);
    });
  }
}

function selectorOf({ types, nodes, tags }: AllowRule): string {
  return JSON.stringify({ types, nodes, tags });
}

function confines(rule: AllowRule, member: Actor): boolean {
  return new NodePermissions({ allow: [rule] }, member).isConfined;
}
