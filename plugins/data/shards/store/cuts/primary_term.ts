/** What a cut needs of the store's user, which appends the shard's changes to its log. */
import type { Change, ReadRow } from "@mycnet/protocols/sessions";
import type { ShardPrimary } from "../../../../../core/mod.ts";
import type { RowRange } from "../../rows/row_order.ts";
import type { ShardCopy } from "../copy/shard_copy.ts";
import type { WriteHooks } from "../copy/write_hooks.ts";

/** This node's term as a shard's primary. */
export interface PrimaryTerm {
  readonly primary: ShardPrimary;
  /** The committed rows. */
  readonly copy: ShardCopy;
  readonly hooks: Pick<WriteHooks, "saveForCut">;
  /** False once the shard is about to move or the term has ended. */
  readonly isOpen: boolean;
  /** The keys of the rows that have an uncommitted change. */
  readonly uncommittedKeys: readonly string[];
  /** Returns the latest value of a row, committed or not. */
  readonly read: ReadRow;
  /** Runs the hooks on a change, and appends it. */
  append(change: Change): void;
  /** Deletes the first committed rows of a range. Returns false if it has none. */
  deleteSome(range: RowRange, time: number): boolean;
  /** Resolves with a result once all earlier changes are committed. */
  answer<T>(result: T): Promise<T>;
}
