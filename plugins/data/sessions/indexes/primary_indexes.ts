/**
 * Puts together the parts that serve the indexes of one shard, while this node is its primary.
 *
 * As a `TermPart`, it also follows the shard's life cycle: a restore calls `clear`, a resharding
 * calls `leave` on the old shards and `inherit` on the new ones, and `resume` restarts the
 * background work.
 */
import type { ReadRow, Row } from "@mycnet/protocols/sessions";
import type { Semaphore } from "../../../shared/collections/semaphore.ts";
import { followsLoss } from "../../../shared/shards/lineage.ts";
import type { SessionPrimary } from "../primary/session_runner.ts";
import type { Inheritance, TermPart } from "../../shards/term/term_part.ts";
import { IndexAdmission } from "./admission.ts";
import { Builder } from "./builder.ts";
import type { InheritedIndex } from "./catalog.ts";
import type { OpenHosts } from "./requests.ts";
import { ShardIndexes, type SharedIndexState } from "./shard_indexes.ts";
import { plaintextProblem, specsOf } from "./spec.ts";
import { UniqueTerms } from "./unique_terms.ts";

/** What the shards of a type share on this node. */
export interface IndexDependencies extends SharedIndexState {
  readonly open: OpenHosts;
  /** Limits the steps of background work that run at a time on this node. */
  readonly steps: Semaphore;
  /** True if the rows are on a disk that has a state key. */
  readonly isEncrypted: boolean;
  /** Has the indexes of all shards compared, and completed. */
  coordinate(): void;
}

/** A primary, as the requests about indexes see it. */
export interface IndexedPrimary extends SessionPrimary {
  readonly indexes: PrimaryIndexes;
}

/** The indexes of one shard, on its primary. */
export class PrimaryIndexes implements TermPart {
  /** Maintains this shard's entries and catalog. */
  readonly own: ShardIndexes;
  /** Keeps the values of unique indexes unique across shards. */
  readonly unique: UniqueTerms;
  /** Does the background work. */
  readonly builder: Builder;
  readonly #shared: IndexDependencies;

  constructor({ type, term, participant, runner }: SessionPrimary, shared: IndexDependencies) {
    this.#shared = shared;
    this.own = new ShardIndexes(type, term, shared, {
      isClaimed: (spec, term, key) => {
        const attempt = this.unique.attemptAt({ spec, term });
        return attempt?.state === "granted" && attempt.key === key;
      },
      hasWork: (delayMs) => this.builder.wake(delayMs),
      hasChanged: () => {
        this.builder.wake();
        shared.coordinate();
      },
    });
    this.unique = new UniqueTerms(this.own, participant);
    this.builder = new Builder({
      indexes: this.own,
      unique: this.unique,
      open: shared.open,
      steps: shared.steps,
      code: type.migrateHash,
      transactionsEnded: () => participant.outcomes.all(),
    });
    runner.calls.admission = new IndexAdmission(
      this.own,
      this.unique,
      shared.open,
      this.builder.projector,
    );
    const { signal, shard } = term.primary;
    signal.addEventListener("abort", () => shared.watchers.notifyOfMove(shard), { once: true });
  }

  get problem(): string | undefined {
    return this.builder.problem ?? this.#plaintextProblem;
  }

  get warning(): string | undefined {
    return this.builder.warning;
  }

  derivedBytes(rows: readonly Row[], _staged: unknown, read: ReadRow): number {
    return this.own.bytesOfWrites(rows, read);
  }

  clear(): void {
    this.own.makeVoid();
  }

  /** Passes the definitions of the indexes on to the new shards of a resharding. */
  leave(): Inheritance {
    const kept = this.own.catalog.all.filter((it) => !it.isDropping);
    return {
      indexes: kept.map(({ spec, convertedAt }): InheritedIndex => ({ spec, convertedAt })),
    };
  }

  inherit(left: (name: string) => readonly unknown[]): void {
    this.own.catalog.inherit((left("indexes") as readonly InheritedIndex[][]).flat());
  }

  /** True until every index is filled, and every unique one has all its claims. */
  get isRebuilding(): boolean {
    const { isVoid, active } = this.own.catalog;
    return isVoid ||
      active.some((it) => it.filled === undefined || (it.spec.unique && !it.hasAllClaims));
  }

  /** Starts the background work, if the shard has any and may do it now. */
  resume(): void {
    const { catalog, type, term, isWritable } = this.own;
    if (!isWritable) return;
    if (catalog.exists || specsOf(type.definition).length > 0) this.builder.wake();
    const isIncomplete = catalog.all.some((it) =>
      it.isDropping || (it.spec.unique && !it.hasAllClaims)
    );
    // The other shards must learn of this host's higher state version, for their unique indexes.
    const isNewer = catalog.active.some(({ spec }) =>
      spec.unique && spec.stateVersion < type.stateVersion
    );
    // A loss may have taken the catalog, which only the other shards can tell.
    const mayHaveLostCatalog = !catalog.exists && followsLoss(term.primary.lineage);
    if (isIncomplete || isNewer || mayHaveLostCatalog) this.#shared.coordinate();
  }

  /**
   * Reports an index that defeats encryption. It may be older than the state key, and undeclared.
   */
  get #plaintextProblem(): string | undefined {
    const { type, catalog } = this.own;
    const recorded = this.#shared.isEncrypted ? catalog.active : [];
    const problem = recorded.map((it) => plaintextProblem(type.name, it.spec)).find(Boolean);
    return problem && `${problem}; drop it, or declare it with plaintextOrder: true`;
  }
}
