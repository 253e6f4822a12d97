/** Decides whether the indexes allow a session's new state, before it is appended or staged. */
import { textOf } from "@mycnet/protocols/text";
import { codeOf } from "../../../../core/kernel/errors.ts";
import { CallError } from "../../../../core/kit/failure.ts";
import { backoffMs } from "../../../../core/kit/time.ts";
import { notFinalized } from "../../../shared/node/cluster_format.ts";
import { decodeState } from "../../../shared/shards/stored_state.ts";
import { entriesOf, isExclusive } from "./entries.ts";
import type { Claimant, IndexHosts } from "./requests.ts";
import type { ShardIndexes, StoredState } from "./shard_indexes.ts";
import { indexesFormat, type IndexSpec, labelOf, specsOf } from "./spec.ts";
import { type Attempt, strongest, type UniqueTerms, type WantedTerm } from "./unique_terms.ts";

const retries = { initial: 4, cap: 250, least: 0.5 };
/** The time that a refusal gets to reach its caller before the deadline, in ms. */
const answerMs = 150;
/** The longest wait for one round of questions, after which the hosts are looked up again, in ms. */
const attemptMs = 5000;
/** Bounds the wait of a call without a deadline, in ms. */
const maxWaitMs = 60_000;

/** A change of one session. */
export interface StateChange {
  readonly key: string;
  readonly before: StoredState | undefined;
  readonly after: StoredState;
  readonly transaction?: string | undefined;
  /** Returns the time that is left, in ms. */
  readonly deadline: () => number;
}

/** Returns the hosts of the type, with a limit for each request to them. */
export type OpenHosts = (timeoutMs: number, signal: AbortSignal) => Promise<IndexHosts>;

/** The checks of one term. */
export class Admission {
  readonly #indexes: ShardIndexes;
  readonly #unique: UniqueTerms;
  readonly #open: OpenHosts;
  readonly #declared: readonly IndexSpec[];

  constructor(indexes: ShardIndexes, unique: UniqueTerms, open: OpenHosts) {
    this.#indexes = indexes;
    this.#unique = unique;
    this.#open = open;
    this.#declared = specsOf(indexes.type.definition).filter((it) => it.unique);
  }

  /** False if there is nothing to check. */
  get isNeeded(): boolean {
    return this.#declared.length > 0 || this.#indexes.catalog.active.length > 0;
  }

  /**
   * Checks a change. If it takes unique terms, it returns a promise of their claims. Append or stage
   * the change as soon as that resolves, and then dispose of them.
   * @throws `too_large`, `invalid_argument`, `unique_violation`, `unavailable`, `not_finalized`.
   */
  admit(change: StateChange): Promise<Disposable> | undefined {
    const indexes = this.#indexes;
    if (this.#declared.some((it) => indexes.catalog.find(it.signature) === undefined)) {
      if (indexes.isWritable) indexes.install();
      else this.#checkUnindexed(change);
    }
    const before = indexes.derive(change.before);
    const after = indexes.derive(change.after);
    const wanted: WantedTerm[] = [];
    for (let at = 0; at < after.length; at++) {
      const { spec } = indexes.catalog.active[at];
      const { problem, terms: [term] } = after[at];
      // A session that was stored before the index must stay usable, so that it can be corrected.
      if (problem !== undefined && before[at].problem === undefined && !before[at].isOutdated) {
        const message = `${
          labelOf(indexes.type.name, spec)
        } cannot hold the session: ${problem.message}`;
        throw new CallError(problem.code, message, {
          remedy: "Nothing was changed. Store a value that fits.",
        });
      }
      const isGained = spec.unique && term !== undefined && term !== before[at].terms[0];
      if (isGained && isExclusive(term)) wanted.push({ spec, term });
    }
    return wanted.length === 0 ? undefined : this.#claim(change, wanted);
  }

  /** Refuses a unique value that no index can guard yet. */
  #checkUnindexed({ before, after }: StateChange): void {
    const { type, term } = this.#indexes;
    if (type.format() >= indexesFormat) throw term.notOwner(true);
    for (const spec of this.#declared) {
      const termOf = (it: StoredState) =>
        entriesOf(spec, decodeState(it.state), it.stateVersion).terms[0];
      const gained = termOf(after);
      if (gained === undefined || !isExclusive(gained) || gained === (before && termOf(before))) {
        continue;
      }
      const { code, message } = notFinalized(indexesFormat, labelOf(type.name, spec));
      throw term.refuse(new CallError(code, message));
    }
  }

  async #claim(change: StateChange, all: readonly WantedTerm[]): Promise<Disposable> {
    const { catalog, term: own, type: { host } } = this.#indexes;
    const untilMs = host.now() + Math.min(maxWaitMs, waitOf(change.deadline()));
    using claims = new DisposableStack();
    let obstacle = "another change of the same value is undecided";
    let hasClaimed = false;
    claims.defer(() => void (hasClaimed && this.#releaseUnused(all)));
    for (let failures = 0; failures === 0 || host.now() < untilMs; failures++) {
      for (let other = this.#rivalOf(all); other !== undefined; other = this.#rivalOf(all)) {
        await other.ended;
      }
      if (!own.isOpen) throw own.notOwner(true);
      const wanted = all.filter((it) => catalog.find(it.spec.signature) !== undefined);
      using current = new DisposableStack();
      const attempt = current.use(this.#unique.start(change.key, wanted));
      try {
        if (this.#isFreeHere(change, wanted)) {
          hasClaimed = true;
          const leftMs = Math.max(1, Math.min(attemptMs, untilMs - host.now()));
          const isFree = await this.#isFreeElsewhere(change, wanted, leftMs);
          if (isFree && attempt.state === "asking" && own.isOpen) {
            attempt.state = "granted";
            claims.use(current.move());
            return claims.move();
          }
        }
      } catch (error) {
        if (codeOf(error) === "unique_violation") throw error;
        obstacle = textOf(error);
      }
      current.dispose();
      const delayMs = Math.min(backoffMs(retries, failures, host.random()), untilMs - host.now());
      await host.sleep(Math.max(0, delayMs), own.primary.signal).catch(() => {});
    }
    throw own.refuse(this.#unchecked(all[0].spec, obstacle));
  }

  #rivalOf(wanted: readonly WantedTerm[]): Attempt | undefined {
    return wanted.map((it) => this.#unique.attemptAt(it)).find(Boolean);
  }

  #claimantOf({ transaction }: StateChange): Claimant {
    return { shard: this.#indexes.term.primary.shard, transaction };
  }

  /** @throws `unique_violation`. */
  #isFreeHere(change: StateChange, wanted: readonly WantedTerm[]): boolean {
    const answers = wanted.map(({ spec, term }) => {
      const index = this.#indexes.catalog.find(spec.signature)!;
      if (!index.hasEntries) throw new Error("the index is being built");
      const holding = this.#unique.holding(index, term, this.#claimantOf(change), change.key);
      if (holding === "taken") throw this.#violation(spec);
      return holding;
    });
    return strongest(answers) === "free";
  }

  /** @throws `unique_violation`. */
  async #isFreeElsewhere(
    change: StateChange,
    wanted: readonly WantedTerm[],
    timeoutMs: number,
  ): Promise<boolean> {
    const hosts = await this.#open(timeoutMs, this.#indexes.term.primary.signal);
    const answers = await Promise.all(wanted.map(async ({ spec, term }) => {
      const [holding] = await this.#unique.claim(hosts, spec, [term], this.#claimantOf(change));
      if (holding === "taken") throw this.#violation(spec);
      return holding;
    }));
    return strongest(answers) === "free";
  }

  /** Has the claims released that the change has not used. Those of a transaction wait for its end. */
  #releaseUnused(wanted: readonly WantedTerm[]): void {
    for (const { spec, term } of wanted) {
      const index = this.#indexes.catalog.find(spec.signature);
      if (index !== undefined) this.#indexes.releaseUnused(index, [term]);
    }
  }

  #violation(spec: IndexSpec): CallError {
    const { name } = this.#indexes.type;
    const message = `${labelOf(name, spec)} is unique, and another session has this ` +
      spec.on.join(" and ");
    return new CallError("unique_violation", message, {
      details: { type: name, index: spec.name },
    });
  }

  #unchecked(spec: IndexSpec, obstacle: string): CallError {
    const { name } = this.#indexes.type;
    const message = `${labelOf(name, spec)} could not check the value in time: ${obstacle}`;
    return new CallError("unavailable", message, {
      remedy: `Nothing was changed. Check \`mycnet sessions indexes ${name}\`, and try again.`,
    });
  }
}

function waitOf(deadlineMs: number): number {
  return deadlineMs - Math.min(deadlineMs / 10, answerMs);
}
