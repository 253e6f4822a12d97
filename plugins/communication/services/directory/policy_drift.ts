/**
 * Reports nodes whose policy differs from the cluster's.
 *
 * Each node enforces its own policy, so one without a confining rule serves what the others refuse.
 * Even a client does: it sends its calls and its topics' values to any node that asks for them.
 * A confined device without the rule gives its own data to its neighbours. Its file is the one that
 * a deploy is most likely to miss, so it is reported at once, and other nodes after a deploy's time.
 * Policies that confine nobody may differ by design, and are not compared.
 */
import type { Host, Policy } from "../../../../core/mod.ts";
import type { DirectoryRecord } from "../../../shared/calls/service_record.ts";
import type { Directory } from "./directory.ts";
import { misspeltTagsProblem } from "./misspelt_tags.ts";
import { UnmatchedRules } from "./unmatched_rules.ts";

/** How long a deploy may leave nodes with different policies, in ms. */
export const driftMs = 10 * 60_000;
const reviewMs = 30_000;
/** The most nodes that a report names. */
const maxNamed = 5;

interface DriftDependencies {
  readonly host: Host;
  readonly policy: Policy;
  readonly directory: Directory;
  readonly isGone: (node: string) => boolean;
}

/** The comparison on one full node. */
export class PolicyDrift implements Disposable {
  readonly #dependencies: DriftDependencies;
  /** Since when each node has differed. */
  #since = new Map<string, number>();
  #timer: Disposable | undefined;
  #hasNewRecords = false;
  readonly #unmatched: UnmatchedRules;

  constructor(dependencies: DriftDependencies) {
    this.#dependencies = dependencies;
    this.#unmatched = new UnmatchedRules(dependencies);
  }

  /** Starts comparing at the first record with a confining rule. */
  recordChanged({ node, policy }: DirectoryRecord): void {
    this.#unmatched.recordChanged(node);
    this.#hasNewRecords = true;
    if (policy === undefined) return;
    this.#timer ??= this.#dependencies.host.every(reviewMs, () => this.#review());
  }

  /** Describes the rules that confine nobody, and the nodes that do not enforce the rules. */
  get problem(): string | undefined {
    const problems = [
      this.#unmatched.problem ?? this.#misspeltTags(),
      this.#missingRule() ?? this.#difference(),
    ];
    return problems.filter((it) => it !== undefined).join("; ") || undefined;
  }

  #misspeltTags(): string | undefined {
    const { policy, directory, isGone } = this.#dependencies;
    if (policy.digest === undefined) return undefined;
    const present = [...directory.nodes()].filter((it) => !isGone(it));
    return misspeltTagsProblem(policy, present.flatMap((it) => directory.signer(it) ?? []));
  }

  /** Describes the members that have a confining rule while no full node has one. */
  #missingRule(): string | undefined {
    const { policy, directory, isGone } = this.#dependencies;
    if (this.#timer === undefined || policy.digest !== undefined) return undefined;
    const confining = directory.records()
      .filter((it) => it.policy !== undefined && !isGone(it.node));
    if (confining.length === 0 || confining.some((it) => it.type === "sclerotia")) return undefined;
    return `the policy of ${listOf(confining.map((it) => it.node))} has a rule with "only", and ` +
      "this node's has none, so nobody is confined here: deploy the same plugins.policy to all nodes";
  }

  /** Describes the confined nodes that differ, and others that have for longer than a deploy. */
  #difference(): string | undefined {
    if (this.#timer === undefined) return undefined;
    if (this.#since.size === 0 && !this.#hasNewRecords) return undefined;
    this.#review();
    const { host, policy, directory } = this.#dependencies;
    const nowMs = host.now();
    const nodes = [...this.#since]
      .filter(([id, ms]) => nowMs - ms >= driftMs || policy.isConfined(directory.signer(id)!))
      .map(([id]) => id);
    if (nodes.length === 0) return undefined;
    return `the policy of ${listOf(nodes)} differs from that ` +
      "of the other full nodes, so a confined node may get more there: deploy the same " +
      "plugins.policy to all nodes, devices and clients included";
  }

  [Symbol.dispose](): void {
    this.#timer?.[Symbol.dispose]();
  }

  #review(): void {
    const { host, directory, isGone } = this.#dependencies;
    this.#hasNewRecords = false;
    const records = directory.records().filter((it) => !isGone(it.node));
    const usual = commonPolicy(records.filter((it) => it.type === "sclerotia"));
    const differing = records.filter((it) => this.#differs(it, usual));
    const nowMs = host.now();
    this.#since = new Map(differing.map(({ node }) => [node, this.#since.get(node) ?? nowMs]));
  }

  /** A full node with an unusual policy leaves workers and clients to those with the usual one. */
  #differs({ type, policy }: DirectoryRecord, usual: string | undefined): boolean {
    if (policy === usual) return false;
    return type === "sclerotia" || this.#dependencies.policy.digest === usual;
  }
}

function listOf(nodes: readonly string[]): string {
  const more = nodes.length > maxNamed ? ` and ${nodes.length - maxNamed} more` : "";
  return nodes.toSorted().slice(0, maxNamed).join(", ") + more;
}

/** Returns the digest that most nodes have. A tie goes to one that confines nodes. */
function commonPolicy(records: readonly DirectoryRecord[]): string | undefined {
  const groups = [...Map.groupBy(records, (it) => it.policy ?? "")];
  groups.sort(([a, ofA], [b, ofB]) => ofB.length - ofA.length || (a < b ? 1 : -1));
  return groups[0]?.[0] || undefined;
}
