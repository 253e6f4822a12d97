/** How the runtime's own parts and those of features follow a primary's term. */
import type { ReadRow, Row } from "@mycnet/protocols/sessions";
import type { ChangeCause } from "../../../../core/mod.ts";

/** Why a change was made. Write hooks get it while `Term.keepsHistory` is set. */
export interface Cause extends ChangeCause {
  /** The keys whose earlier changes are to be erased. */
  readonly erased?: readonly string[] | undefined;
}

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
  /** Gives up its rows, because a restore is about to replace all records. It may be called again. */
  clear?(): void;
  /** Stops its work, because the shard is about to move. */
  close?(): void;
  /** Makes health degraded, and stops a deploy. */
  readonly problem?: string | undefined;
  /** Like `problem`, but lets a deploy go on. */
  readonly warning?: string | undefined;
}
