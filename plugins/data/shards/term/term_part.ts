/**
 * The lifecycle hooks with which a component, such as the outbox or an index, follows a primary's
 * term.
 */
import type { ReadRow, Row } from "@mycnet/protocols/sessions";
import type { ChangeCause } from "../../../../core/mod.ts";

/** Why a change was made. Write hooks get it while `Term.keepsHistory` is set. */
export interface Cause extends ChangeCause {
  /** The keys whose earlier changes are to be erased. */
  readonly erased?: readonly string[] | undefined;
}

/**
 * Small values by name, which a resharding passes from old shards to new. Undefined ones are
 * omitted.
 */
export type Inheritance = Readonly<Record<string, unknown>>;

/** A part of a term. See `Term.add`. */
export interface TermPart {
  /**
   * Starts or stops work in the background, according to `Term.isActive`. It is called when the term
   * begins, at each step of a restore, and after a repair.
   */
  resume?(): void;
  /** Gets the rows of each committed change, while the log applies it. It must not append. */
  committed?(rows: readonly Row[]): void;
  /**
   * Estimates what its write hook will add to some writes of a transaction, in bytes.
   * @param staged the transaction's earlier writes, which `read` includes.
   */
  derivedBytes?(rows: readonly Row[], staged: ReadonlyMap<string, Row>, read: ReadRow): number;
  /**
   * Deletes its rows, because a restore is about to replace all records. It may be called
   * repeatedly.
   */
  clear?(): void;
  /**
   * Returns the values that this part needs in the new shards of a resharding, under a name of its
   * own. The new shards get the records, but none of a feature's rows.
   */
  leave?(): Inheritance;
  /**
   * Called on each new shard before its records are loaded, perhaps more than once.
   * @param left returns the distinct values that the old shards have left under a name.
   */
  inherit?(left: (name: string) => readonly unknown[]): void;
  /** True while it derives its rows from the records again. */
  readonly isRebuilding?: boolean;
  /** Stops its work, because the shard is about to move. */
  close?(): void;
  /** Makes health degraded, and stops a deploy. */
  readonly problem?: string | undefined;
  /** Like `problem`, but lets a deploy go on. */
  readonly warning?: string | undefined;
}
