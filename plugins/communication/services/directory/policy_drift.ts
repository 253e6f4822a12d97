/**
 * Reports nodes whose policy has long differed from the cluster's.
 *
 * Each node enforces its own policy, so one without a confining rule serves what the others refuse.
 * Even a client does: it sends its calls and its topics' values to any node that asks for them.
 * Policies that confine nobody may differ by design, and are not compared.
 */
import type { Host, Policy } from "../../../../core/mod.ts";
import type { DirectoryRecord } from "../../../shared/calls/service_record.ts";
import type { Directory } from "./directory.ts";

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

  constructor(dependencies: DriftDependencies) {
    this.#dependencies = dependencies;
  }

  /** Starts comparing at the first record with a confining rule. */
  recordChanged({ policy }: DirectoryRecord): void {
    if (policy === undefined) return;
    this.#timer ??= this.#dependencies.host.every(reviewMs, () => this.#review());
  }

  /** Describes the nodes that have differed for longer than a deploy. */
  get problem(): string | undefined {
    if (this.#since.size === 0) return undefined;
    this.#review();
    const nowMs = this.#dependencies.host.now();
    const nodes = [...this.#since].filter(([, ms]) => nowMs - ms >= driftMs).map(([id]) => id);
    if (nodes.length === 0) return undefined;
    const more = nodes.length > maxNamed ? ` and ${nodes.length - maxNamed} more` : "";
    return `the policy of ${nodes.sort().slice(0, maxNamed).join(", ")}${more} differs from that ` +
      "of the other full nodes, so a confined node may get more there: deploy the same " +
      "plugins.policy to all nodes, clients included";
  }

  [Symbol.dispose](): void {
    this.#timer?.[Symbol.dispose]();
  }

  #review(): void {
    const { host, directory, isGone } = this.#dependencies;
    const records = directory.records().filter((it) => !isGone(it.node));
    const usual = commonPolicy(records.filter((it) => it.type === "sclerotia"));
    const differing = records.filter((it) => it.policy !== usual && this.#isCompared(it, usual));
    const nowMs = host.now();
    this.#since = new Map(differing.map(({ node }) => [node, this.#since.get(node) ?? nowMs]));
  }

  /** Only a node with the usual policy can tell which other nodes that confines. */
  #isCompared({ node, type }: DirectoryRecord, usual: string | undefined): boolean {
    if (type === "sclerotia") return true;
    const { policy, directory } = this.#dependencies;
    return policy.digest === usual && !policy.isConfined(directory.signer(node)!);
  }
}

/** Returns the digest that most nodes have. A tie goes to one that confines nodes. */
function commonPolicy(records: readonly DirectoryRecord[]): string | undefined {
  const groups = [...Map.groupBy(records, (it) => it.policy ?? "")];
  groups.sort(([a, ofA], [b, ofB]) => ofB.length - ofA.length || (a < b ? 1 : -1));
  return groups[0]?.[0] || undefined;
}
