/** Puts together the parts that serve the indexes of one term of a shard's primary. */
import { followsLoss } from "../../../shared/shards/lineage.ts";
import type { Semaphore } from "../../../shared/collections/semaphore.ts";
import type { SessionType } from "../handlers/session_type.ts";
import type { Term } from "../../shards/term/term.ts";
import { Admission } from "./admission.ts";
import { Builder } from "./builder.ts";
import type { OpenHosts } from "./requests.ts";
import { ShardIndexes, type SharedIndexState } from "./shard_indexes.ts";
import { specsOf } from "./spec.ts";
import { type StagedChanges, UniqueTerms } from "./unique_terms.ts";

/** What the shards of a type share on this node. */
export interface IndexDependencies extends SharedIndexState {
  readonly open: OpenHosts;
  readonly steps: Semaphore;
  /** See `ProjectionSource.code`. */
  readonly code: string;
  /** Has the indexes of all shards compared, and completed. */
  coordinate(): void;
}

/** A term's transactions. They are created after its indexes. */
export type TermTransactions = () => StagedChanges & {
  readonly outcomes: { all(): Promise<unknown> };
};

/** The indexes of one term. */
export class PrimaryIndexes {
  readonly own: ShardIndexes;
  readonly unique: UniqueTerms;
  readonly admission: Admission;
  readonly builder: Builder;
  readonly openHosts: OpenHosts;
  readonly #shared: IndexDependencies;

  constructor(
    type: SessionType,
    term: Term,
    shared: IndexDependencies,
    transactions: TermTransactions,
  ) {
    this.#shared = shared;
    this.openHosts = shared.open;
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
    this.unique = new UniqueTerms(this.own, transactions);
    this.builder = new Builder({
      indexes: this.own,
      unique: this.unique,
      open: shared.open,
      steps: shared.steps,
      code: shared.code,
      transactionsEnded: () => transactions().outcomes.all(),
    });
    this.admission = new Admission(this.own, this.unique, shared.open, this.builder.projector);
    const { signal, shard } = term.primary;
    signal.addEventListener("abort", () => shared.watchers.notifyOfMove(shard), { once: true });
    this.resume();
  }

  /** Starts the background work, if the shard has any and may do it now. */
  resume(): void {
    const { catalog, type, term, isWritable } = this.own;
    if (!isWritable) return;
    if (catalog.exists || specsOf(type.definition).length > 0) this.builder.wake();
    const isIncomplete = catalog.all.some((it) =>
      it.isDropping || (it.spec.unique && !it.hasAllClaims)
    );
    const isNewer = catalog.active.some(({ spec }) =>
      spec.unique && spec.stateVersion < type.stateVersion
    );
    // A loss may have taken the catalog, which only the other shards can tell.
    const mayHaveLostCatalog = !catalog.exists && followsLoss(term.primary.lineage);
    if (isIncomplete || isNewer || mayHaveLostCatalog) this.#shared.coordinate();
  }
}
