/**
 * Keeps the values of unique indexes, called terms, unique across shards.
 *
 * Two sessions in different shards may want the same term at once. So a shard first stores a claim
 * in the shard that the term hashes to, and then asks all other claimants whether they have the
 * term. Of two shards that want it, at least one sees the other's claim (Dekker's mutual
 * exclusion). If both are still asking, the lower shard goes first, and the other's attempt is
 * overtaken and starts again.
 *
 * The sessions remain the truth, and claims only say which shards to ask. So nothing is in doubt
 * after a crash, and a term is free as soon as its session has changed.
 *
 * A shard answers that a term is `taken`, `free`, or `busy`, which means undecided: ask again. A
 * _passive_ claimant only searches for duplicates, so it overtakes and aborts nothing. During a
 * deploy, each version of the code has its own _view_ of an index, also called a projection.
 *
 * Four methods look at a term in this shard:
 *
 * | method      | considers                                                                     |
 * |-------------|-------------------------------------------------------------------------------|
 * | `isHeld`    | the entries, in any view                                                      |
 * | `isPending` | the attempts and the transactions that may still add an entry                 |
 * | `holding`   | the entries in a claimant's views, and transactions, which it may abort       |
 * | `answer`    | `holding`, and then this shard's own attempt, which it may mark as overtaken  |
 */
import { type Row, sessionOfRow } from "@mycnet/protocols/sessions";
import { hasPriority } from "@mycnet/protocols/transactions";
import type { ShardParticipant } from "../../shards/transactions/shard_participant.ts";
import type { StagedWork } from "../../shards/transactions/staging.ts";
import type { ShardIndex } from "./catalog.ts";
import { stampToTuple } from "./claims.ts";
import type { Entries } from "./entries.ts";
import { isVisible } from "./projected_entries.ts";
import { answering, newestProjection, type Projection } from "./projections.ts";
import {
  askAboutTerms,
  type Claimant,
  type Holding,
  homeOf,
  type IndexHosts,
  type Stamp,
} from "./requests.ts";
import { entryRows, sessionIn } from "./rows.ts";
import { entriesOfRow, type ShardIndexes } from "./shard_indexes.ts";
import { asStored, covers, type IndexSpec } from "./spec.ts";

/** A term that a session wants. */
export interface WantedTerm {
  readonly spec: IndexSpec;
  readonly term: string;
}

/**
 * One attempt of a session to get some terms. No other session of the shard tries them meanwhile.
 */
export class Attempt implements Disposable {
  /** A `granted` attempt is appended or staged in the same turn of the event loop. */
  state: "asking" | "overtaken" | "granted" = "asking";
  readonly key: string;
  readonly #ended = Promise.withResolvers<void>();
  readonly #release: () => void;

  constructor(key: string, release: () => void) {
    this.key = key;
    this.#release = release;
  }

  get ended(): Promise<void> {
    return this.#ended.promise;
  }

  [Symbol.dispose](): void {
    this.#release();
    this.#ended.resolve();
  }
}

/** A session as a transaction would leave it. */
interface StagedSession {
  readonly work: StagedWork;
  readonly key: string;
  readonly hasTerm: boolean;
}

/** One shard's part in that protocol, on its primary. */
export class UniqueTerms {
  readonly #indexes: ShardIndexes;
  readonly #transactions: ShardParticipant;
  /** By signature and term. */
  readonly #attempts = new Map<string, Attempt>();
  /** Caches the entries of a staged row, by the id of the index. */
  readonly #stagedEntries = new WeakMap<Row, Map<string, Entries>>();

  constructor(indexes: ShardIndexes, transactions: ShardParticipant) {
    this.#indexes = indexes;
    this.#transactions = transactions;
  }

  /** Returns the stamp of a claim or release that is decided now. */
  stamp(): Stamp {
    return { epoch: this.#indexes.term.primary.epoch, count: this.#indexes.nextStamp() };
  }

  /** Returns the attempt that is trying a term. */
  attemptAt({ spec, term }: WantedTerm): Attempt | undefined {
    return this.#attempts.size === 0 ? undefined : this.#attempts.get(spec.signature + term);
  }

  /** Starts an attempt. No other may be trying any of the terms. */
  start(key: string, wanted: readonly WantedTerm[]): Attempt {
    const names = wanted.map(({ spec, term }) => spec.signature + term);
    const attempt = new Attempt(key, () => {
      for (const name of names) {
        if (this.#attempts.get(name) === attempt) this.#attempts.delete(name);
      }
    });
    for (const name of names) this.#attempts.set(name, attempt);
    return attempt;
  }

  /** Has all attempts start again, because their claims may be lost. */
  overtakeAll(): void {
    for (const attempt of this.#attempts.values()) attempt.state = "overtaken";
  }

  /** True if a session of this shard has a term for any version of the code, committed or not. */
  isHeld(index: ShardIndex, term: string): boolean {
    return !this.#indexes.term.isEmpty(entryRows(index, term));
  }

  /**
   * Returns the sessions that have a term in the views that concern a claimant, committed or not.
   */
  holdersOf(index: ShardIndex, term: string, claimant: Claimant): IteratorObject<string> {
    return this.#indexes.term.scan(entryRows(index, term))
      .filter(({ value }) => projectionsFor(index, claimant).some((it) => isVisible(value, it)))
      .map((it) => sessionIn(it.key));
  }

  /** True if a running attempt or a transaction may still give a session a term. */
  isPending(index: ShardIndex, term: string): boolean {
    return this.attemptAt({ spec: index.spec, term }) !== undefined ||
      this.#stagedSessions(index, term).some((it) => it.hasTerm);
  }

  /** Tells another shard whether a term is free here. Send the answer only after a commit. */
  answer(index: ShardIndex, term: string, claimant: Claimant): Holding {
    const holding = this.holding(index, term, claimant);
    const attempt = this.attemptAt({ spec: index.spec, term });
    if (holding !== "free" || attempt === undefined || attempt.state === "overtaken") {
      return holding;
    }
    const claimantGoesFirst = !claimant.isPassive &&
      claimant.shard < this.#indexes.term.primary.shard;
    if (attempt.state === "granted" || !claimantGoesFirst) return "busy";
    this.#indexes.type.host.mark?.("unique.yielded");
    attempt.state = "overtaken";
    return "free";
  }

  /**
   * Returns whether this shard's sessions and transactions have a term, besides the session
   * `ownKey`. It aborts the transactions that want the term and must give way to the claimant.
   */
  holding(index: ShardIndex, term: string, claimant: Claimant, ownKey?: string): Holding {
    // An index that is still being built may lack the entry of a session with the term.
    if (index.filled === undefined && !claimant.isPassive) return "busy";
    const staged = this.#stagedSessions(index, term).filter((it) => it.key !== ownKey);
    const byStored = this.#holdingOfStored(index, term, claimant, staged, ownKey);
    if (byStored === "taken") return "taken";
    const byStaged = this.#contestStaged(claimant, staged);
    return byStaged === "free" ? byStored : byStaged;
  }

  /** Returns whether a stored session has a term, given that a transaction may take it away. */
  #holdingOfStored(
    index: ShardIndex,
    term: string,
    claimant: Claimant,
    staged: readonly StagedSession[],
    ownKey: string | undefined,
  ): Holding {
    let holding: Holding = "free";
    for (const key of this.holdersOf(index, term, claimant)) {
      if (key === ownKey) continue;
      const givingUp = staged.find((it) => it.key === key && !it.hasTerm)?.work;
      if (givingUp === undefined) return "taken";
      // The claimant's own transaction moves the term from one session to another.
      if (givingUp.id === claimant.transaction) continue;
      if (!givingUp.isPrepared) return "taken";
      // A prepared transaction may have committed already, so its caller may know the term as free.
      holding = "busy";
    }
    return holding;
  }

  /** Returns whether a transaction keeps the term from a claimant. Aborts those that give way. */
  #contestStaged(claimant: Claimant, staged: readonly StagedSession[]): Holding {
    let holding: Holding = "free";
    for (const { work, hasTerm } of staged) {
      if (!hasTerm) continue;
      if (work.id === claimant.transaction) return "taken";
      if (mayWound(claimant, work)) {
        this.#transactions.wound(work.id, "another change needed its unique value");
      } else {
        holding = "busy";
      }
    }
    return holding;
  }

  /**
   * Only stores claims, and returns for each term the shards that had claimed it before.
   * @param needsAll refuses an answer that may lack a claimant, as during a round of claims.
   */
  register(
    hosts: IndexHosts,
    { signature, stateVersion }: IndexSpec,
    terms: readonly string[],
    needsAll: boolean,
  ): Promise<number[][]> {
    const from = this.#indexes.term.primary.shard;
    const input = {
      signature,
      stateVersion,
      from,
      stamp: stampToTuple(this.stamp()),
      isRelease: false,
      needsAll,
    };
    const homes = terms.map((it) => homeOf(hosts, it));
    return askAboutTerms(hosts, "claim", homes, (terms) => ({ ...input, terms }));
  }

  /** Stores claims, asks the other claimants, and returns for each term their strongest answer. */
  async claim(
    hosts: IndexHosts,
    spec: IndexSpec,
    terms: readonly string[],
    claimant: Claimant,
  ): Promise<Holding[]> {
    const claimants = await this.register(hosts, spec, terms, !claimant.isPassive);
    this.#indexes.type.host.mark?.("unique.claimed");
    const others = claimants.map((shards) => shards.filter((it) => it !== claimant.shard));
    const questions = others.flatMap((shards, at) => shards.map((it) => [it, terms[at]] as const));
    const answers = await askAboutTerms(hosts, "holds", questions, (terms) => {
      return { signature: spec.signature, terms, claimant };
    });
    // Each term has one answer for each of its other claimants, in order.
    return others.map(({ length }) => strongest(answers.splice(0, length)));
  }

  /** Releases terms that this shard did not have at the time of `stamp`. */
  async release(
    hosts: IndexHosts,
    { signature, stateVersion: declared }: IndexSpec,
    terms: readonly string[],
    stamp: Stamp,
  ): Promise<void> {
    const stateVersion = Math.max(declared, this.#indexes.type.stateVersion);
    const from = this.#indexes.term.primary.shard;
    const input = {
      signature,
      stateVersion,
      from,
      stamp: stampToTuple(stamp),
      isRelease: true,
      needsAll: false,
    };
    const homes = terms.map((it) => homeOf(hosts, it));
    await askAboutTerms(hosts, "claim", homes, (terms) => ({ ...input, terms }));
  }

  /** Returns every session that a transaction has staged, and whether it would have a term. */
  #stagedSessions(index: ShardIndex, term: string): StagedSession[] {
    const found: StagedSession[] = [];
    for (const work of this.#transactions.staged()) {
      for (const row of work.rows) {
        const key = sessionOfRow(row.key);
        if (key === undefined) continue;
        const entries = this.#stagedEntries.getOrInsertComputed(row, () => new Map())
          .getOrInsertComputed(index.id, () => entriesOfRow(index, row.value));
        found.push({ work, key, hasTerm: entries.terms.includes(term) });
      }
    }
    return found;
  }
}

/**
 * Returns the views in which a term must be free: that of the claimant's code, and all newer ones.
 * A search for duplicates considers only the newest.
 */
function projectionsFor(
  index: ShardIndex,
  { isPassive, level = asStored }: Claimant,
): (Projection | "stored")[] {
  if (isPassive) return [newestProjection(index) ?? "stored"];
  const newer = index.projections.filter((it) => covers(it, level));
  return [answering(index, level) ?? "stored", ...newer];
}

/** Returns the answer that decides among several. */
export function strongest(answers: readonly Holding[]): Holding {
  if (answers.includes("taken")) return "taken";
  return answers.includes("busy") ? "busy" : "free";
}

/**
 * True if a claimant may abort a transaction that has staged its term, by the wound-wait rule. A
 * plain call always may: if it waited, the transaction might wait for the call's key in turn.
 */
function mayWound({ transaction, isPassive }: Claimant, work: StagedWork): boolean {
  if (isPassive || work.isPrepared) return false;
  return transaction === undefined || hasPriority(transaction, work.id);
}
