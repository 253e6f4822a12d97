/**
 * The contract by which a type's code runs a call inside a transaction. The call's writes are
 * _staged_: kept in the transaction's branch, and stored only if it commits.
 */
import type { ReadRow, Row } from "@mycnet/protocols/sessions";
import type { SessionCallContext } from "../../../../core/mod.ts";
import type { Cause } from "../term/term_part.ts";
import type { Notice } from "./prepared_store.ts";

/** The outcome of one call. Its rows are stored if the transaction commits. */
export interface StagedCall {
  readonly result: unknown;
  readonly rows: readonly Row[];
  readonly notice?: Notice | undefined;
  /** The cause of all the transaction's changes so far. */
  readonly cause?: Cause | undefined;
}

/** A transaction on one shard. It holds the lock of the key that is called. */
export interface Staging {
  readonly id: string;
  /** The cause of its earlier changes. */
  readonly cause: Cause | undefined;
  /** Reads a row, with the transaction's earlier changes. */
  readonly read: ReadRow;
  /** True if the transaction has changed a row. */
  hasChanged(row: string): boolean;
  /** Throws if it has ended. Call it after each wait. */
  checkLive(): void;
  /** Records the call as successful. @throws `too_large`. */
  stage(call: StagedCall): void;
}

/** Runs the calls of transactions during one term. */
export interface TransactionRunner {
  /** Returns a promise if a new transaction should wait for a pending move. */
  holdForMove?(method: string, context: SessionCallContext): Promise<void> | undefined;
  /** Runs a call, stages its outcome, and returns its result. */
  callInTransaction(
    method: string,
    input: unknown,
    context: SessionCallContext,
    staging: Staging,
  ): Promise<unknown>;
}

/** A transaction's changes to this shard, which are not in its rows yet. */
export interface StagedWork {
  readonly id: string;
  readonly isPrepared: boolean;
  readonly rows: Iterable<Row>;
}
