/** Fits the writes of a transaction's branch into etcd's limit on operations. */

/** etcd's default `--max-txn-ops`. */
const maxOperations = 128;
const maxWritesPerGroup = 64;

/** What else counts against the limit. */
export interface BranchLimits {
  readonly comparisons: number;
  /** True if the lease's guard adds a comparison, or a transaction around this one. */
  readonly isGuarded: boolean;
}

/**
 * Returns the operations of a branch. Many writes go into nested transactions, which still commit at
 * one revision. etcd allows a nested one only what the longest list of its parent leaves of the
 * limit, and that may be the list of comparisons.
 *
 * The first write of each table stays outside, since etcd 3.4 checks no roles in nested transactions.
 */
export function operationsOf<Write extends { readonly table: string }>(
  writes: readonly Write[],
  operationOf: (write: Write) => object,
  { comparisons, isGuarded }: BranchLimits,
): object[] {
  const limit = isGuarded ? maxOperations - 1 : maxOperations;
  const groupSize = Math.min(maxWritesPerGroup, limit - comparisons);
  // Without room for groups, only an etcd with a higher limit takes the writes.
  if (writes.length <= limit || groupSize < 2) return writes.map(operationOf);
  const byTable = [...Map.groupBy(writes, (it) => it.table).values()];
  const operations = byTable.map(([first]) => operationOf(first));
  const others = byTable.flatMap((it) => it.slice(1)).map(operationOf);
  while (others.length > 0) {
    operations.push({ request_txn: { success: others.splice(0, groupSize) } });
  }
  return operations;
}
