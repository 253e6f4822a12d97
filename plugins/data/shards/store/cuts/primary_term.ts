/** The part of `Term` (shards/term/term.ts) that cuts use. The store may not import that class. */
import type { ReadRow, Row } from "@mycnet/protocols/sessions";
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
  /** Runs the hooks on some writes, and appends them. */
  write(rows: readonly Row[]): void;
  /** Deletes the first committed rows of a range. Returns false if it has none. */
  deleteSome(range: RowRange): boolean;
  /** Waits between two steps of a deletion. */
  pause(): Promise<void>;
}
