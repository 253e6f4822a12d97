/** Implements `tx.table`. */
import {
  type AnyTable,
  checkTable,
  type RecordsOf,
  type SessionDefinition,
  type TableCalls,
  type TableRecords,
  tableRecords,
  type TransactionBodyContext,
} from "../../../core/mod.ts";

/** The tables of one attempt. Their calls go through `tx.session`. */
export class AttemptTables {
  readonly #session: TransactionBodyContext["session"];
  readonly #track: <T>(work: Promise<T>) => Promise<T>;
  /**
   * The last call for each record that has had an update by a function. Such an update reads and
   * then writes, and the key's lock does not keep this attempt's other calls from coming between.
   */
  readonly #lastCalls = new Map<string, Promise<unknown>>();

  /** @param track has the transaction wait for work, and notice if its body has not. */
  constructor(
    session: TransactionBodyContext["session"],
    track: <T>(work: Promise<T>) => Promise<T>,
  ) {
    this.#session = session;
    this.#track = track;
  }

  /** Returns the client of a table. */
  open<D extends AnyTable>(definition: D): RecordsOf<D> {
    checkTable("tx.table", definition);
    const { name } = definition;
    const call: TableCalls["call"] = (method, key, input, options) =>
      this.#session<SessionDefinition>(definition, key)[method](input, options);
    const direct: TableRecords = tableRecords(name, {
      call,
      atomically: (_key, work, options) => work(direct, options),
    });
    return tableRecords(name, {
      call: (method, key, input, options) => {
        const id = `${name}/${key}`;
        const send = (): unknown => call(method, key, input, options);
        return this.#lastCalls.has(id) ? this.#afterLastCall(id, send) : send();
      },
      atomically: (key, work, options) =>
        this.#afterLastCall(`${name}/${key}`, () => work(direct, options)),
      track: this.#track,
    }) as RecordsOf<D>;
  }

  #afterLastCall<T>(id: string, work: () => T | Promise<T>): Promise<T> {
    const result = this.#lastCalls.get(id)?.then(work, work) ?? Promise.try(work);
    this.#lastCalls.set(id, result);
    return result;
  }
}
