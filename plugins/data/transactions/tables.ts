/** Implements `tx.table`. */
import {
  type AnyTable,
  checkTable,
  type RecordsOf,
  type SessionDefinition,
  type TableRecords,
  tableRecords,
  type TransactionContext,
} from "../../../core/mod.ts";

/**
 * Returns a table whose calls go through `tx.session`.
 * @param track has the transaction wait for work, and notice if its body has not.
 */
export function tableInTransaction<D extends AnyTable>(
  session: TransactionContext["session"],
  definition: D,
  track: <T>(work: Promise<T>) => Promise<T>,
): RecordsOf<D> {
  checkTable("tx.table", definition);
  const records: TableRecords = tableRecords(definition.name, {
    call: (method, key, input, options) =>
      session<SessionDefinition>(definition, key)[method](input, options),
    atomically: (work, options) => work(records, options),
    track,
  });
  return records as RecordsOf<D>;
}
