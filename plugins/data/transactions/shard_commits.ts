/**
 * The commit of transactions that have only sessions, without the coordination store.
 *
 * One shard decides, as in Percolator and Spanner. The others prepare, and it then stores its own
 * changes and the decision in one entry. The caller is answered at that point: the others keep
 * their locks, and readers waiting, until they have applied the decision. Then it is deleted.
 */
import { branchXid, formatDecider, formatGlobalXid } from "@mycnet/protocols/transactions";
import {
  codeOf,
  type DecidingBranch,
  MycnetError,
  partsOf,
  textOf,
  type Timer,
} from "../../../core/mod.ts";
import type { Attempt } from "./attempt.ts";
import { type CommitProtocol, type CommitSetup, completionMs, repeatRemedy } from "./commit.ts";

/** How long applied decisions are collected before they are deleted, in ms. */
const forgetMs = 100;
/** The number of a shard's applied decisions at which they are deleted at once. */
const forgetBatch = 256;
const noReceipts: ReadonlyMap<string, string> = new Map();

/** The decisions of one shard that all participants have applied. */
interface Applied {
  readonly decider: DecidingBranch;
  readonly ids: string[];
}

/** This node's commits that a shard decides. Recovery finishes whatever fails after a decision. */
export class ShardCommits implements Disposable {
  readonly #setup: CommitSetup;
  readonly #background = new Set<Promise<void>>();
  readonly #applied = new Map<string, Applied>();
  #timer: Timer | undefined;

  constructor(setup: CommitSetup) {
    this.#setup = setup;
  }

  /** Returns the commit of an attempt, or undefined if no shard can decide it. */
  of(attempt: Attempt): CommitProtocol | undefined {
    const { id } = attempt;
    const { cluster, self: coordinator } = this.#setup;
    const branches = [...attempt.branches];
    if (branches.some(([, it]) => it.decider === undefined)) return undefined;
    // A branch without a successful call might start after its shard has answered "aborted".
    const chosen = branches.find(([, it]) => it.decider!.hasSucceeded || branches.length === 1);
    if (chosen === undefined) return undefined;
    const [name, decider] = [chosen[0], chosen[1].decider!];
    const others = branches.filter((it) => it !== chosen);
    const history = formatDecider({ name, lineage: decider.lineage });
    const xid = formatGlobalXid({ cluster, id, history, coordinator, receipts: noReceipts });
    const onOthers = (step: "prepare" | "commit"): Promise<unknown> =>
      Promise.all(others.map(([name, branch]) => branch[step](branchXid(xid, name))));
    return {
      prepare: async () => void (others.length > 0 && await attempt.race(onOthers("prepare"))),
      decide: () => decide(attempt, decider, branchXid(xid, name), others.map(([it]) => it)),
      commit: () => {
        if (others.length === 0) return;
        this.#track(onOthers("commit").then(() => this.#forgetSoon(name, decider, id)));
      },
    };
  }

  /** Resolves when the decisions so far are applied and deleted, or that has failed. */
  async flush(): Promise<void> {
    await Promise.all(this.#background);
    this.#forget();
    await Promise.all(this.#background);
  }

  [Symbol.dispose](): void {
    this.#timer?.[Symbol.dispose]();
  }

  #track(work: Promise<unknown>): void {
    const end = (): void => void this.#background.delete(ended);
    const ended: Promise<void> = work.then(end, end);
    this.#background.add(ended);
  }

  #forgetSoon(name: string, decider: DecidingBranch, id: string): void {
    const { host, signal } = this.#setup;
    const applied = this.#applied.get(name) ?? { decider, ids: [] };
    this.#applied.set(name, applied);
    if (applied.ids.push(id) >= forgetBatch) this.#forget();
    else if (!signal.aborted) this.#timer ??= host.after(forgetMs, () => this.#forget());
  }

  #forget(): void {
    this.#timer?.[Symbol.dispose]();
    this.#timer = undefined;
    for (const { decider, ids } of this.#applied.values()) this.#track(decider.forget(ids));
    this.#applied.clear();
  }
}

async function decide(
  attempt: Attempt,
  decider: DecidingBranch,
  xid: string,
  others: readonly string[],
): Promise<boolean> {
  try {
    await decider.decide(xid, others, Math.max(completionMs, attempt.deadline()));
    return true;
  } catch (error) {
    if (codeOf(error) !== "transaction_unknown") return (attempt.fail(error), false);
    const message = `the outcome of transaction ${attempt.id} is unknown: ${textOf(error)}`;
    throw new MycnetError("transaction_unknown", message, {
      cause: partsOf(error, "cause").cause,
      remedy: attempt.hasKey ? repeatRemedy : undefined,
    });
  }
}
