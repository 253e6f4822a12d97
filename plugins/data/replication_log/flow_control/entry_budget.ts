/**
 * Bounds the memory that all shards of a node use for entries that are already applied.
 *
 * A shard retains such entries so that an absent or new copy can catch up without a snapshot.
 */

/** One shard's part of an {@linkcode EntryBudget}. */
export class BudgetShare {
  readonly #budget: EntryBudget;
  #bytes = 0;

  constructor(budget: EntryBudget) {
    this.#budget = budget;
  }

  /** The most that the shard may retain: its present share, plus the budget's free bytes. */
  get maxBytes(): number {
    return Math.max(0, this.#bytes + this.#budget.freeBytes);
  }

  /** Records how many bytes the shard retains now. */
  setBytes(bytes: number): void {
    this.#budget.freeBytes += this.#bytes - bytes;
    this.#bytes = bytes;
  }
}

/** Memory that shards take as they need it, so that an idle log leaves all to the busy ones. */
export interface EntryBudget {
  freeBytes: number;
}

/** The budgets of a node. */
export interface EntryBudgets {
  /** For hosts that are expected back. */
  readonly absent: EntryBudget;
  /** For hosts that are getting a copy. */
  readonly learners: EntryBudget;
}

/** Returns the budgets for a node's memory limit. */
export function entryBudgets(memoryLimitBytes: number = Infinity): EntryBudgets {
  return {
    absent: { freeBytes: Math.floor(memoryLimitBytes / 16) },
    learners: { freeBytes: Math.floor(memoryLimitBytes / 8) },
  };
}
