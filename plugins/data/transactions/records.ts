/**
 * Transaction records in the coordination store: one table, with one key for each transaction.
 *
 * Every write compares the store's history, so that none is based on a read from before a restore.
 * The history is the revision of the recovery mark, plus a random id that tells apart stores that
 * were bootstrapped separately.
 */
import { decode, defined, encode } from "@mycnet/protocols/codec";
import { recoveryMark } from "@mycnet/protocols/coordination";
import { hasDecider, parseGlobalXid, type TransactionRecord } from "@mycnet/protocols/transactions";
import { z } from "zod";
import {
  type Coordination,
  type CoordinationOptions,
  type Host,
  MycnetError,
  type TableComparison,
  type TableEntry,
  type TableWrite,
} from "../../../core/mod.ts";
import { transactionsTable as table } from "../../shared/backup/records.ts";
import { checkFormat, formatVersions } from "../../shared/storage/formats.ts";

const storeId = { table: "mycnet.transactions.store", key: "id" } as const;
/** The number of writes in one batch. etcd allows 128 operations by default. */
const batchSize = 48;

const recordSchema = z.object({
  state: z.enum(["open", "committed", "doubt", "aborted"]),
  xid: z.string().refine((it) => parseGlobalXid(it) !== undefined),
  participants: z.array(z.string()),
  timeoutMs: z.number(),
  resolvedAt: z.number().optional(),
  keptMs: z.number().optional(),
  lost: z.array(z.string()).optional(),
});

/** One history of the coordination store. */
export interface History {
  /** The name that xids carry. */
  readonly id: string;
  /** The conditions that hold for as long as this history lasts. */
  readonly conditions: readonly TableComparison[];
}

/** A record as it was read. An unreadable one is never treated as absent. */
export type StoredRecord =
  | { readonly revision: number; readonly record: TransactionRecord; readonly error?: undefined }
  | { readonly revision: number; readonly record?: undefined; readonly error: unknown };

/** Records by transaction id, and the history in which they were read. */
export interface RecordsView {
  readonly records: ReadonlyMap<string, StoredRecord>;
  readonly history: History;
}

interface Batch {
  readonly history: History;
  readonly writes: TableWrite[];
  readonly revision: Promise<number | undefined>;
}

/** Reads and writes transaction records. All methods throw the coordination engine's errors. */
export class TransactionRecords {
  readonly #host: Host;
  readonly #engine: () => Coordination;
  #history: Promise<History> | undefined;
  #batch: Batch | undefined;
  #lastWrite: Promise<unknown> | undefined;

  constructor(host: Host, engine: () => Coordination) {
    this.#host = host;
    this.#engine = engine;
  }

  /** Returns the last known history. It is read again after a write has found it outdated. */
  history(): Promise<History> {
    return this.#history ??= this.#readHistory({}).catch((error) => {
      this.#history = undefined;
      throw error;
    });
  }

  /** Reads one record, or all of them. */
  async read(id: string | undefined, options: CoordinationOptions = {}): Promise<RecordsView> {
    const { entries } = await this.#engine().read(table, { ...options, key: id });
    // Read second: a history that still lasts now also lasted when the records were read.
    const history = await this.#readHistory(options);
    return { records: new Map(entries.map((it) => [it.key, parseRecord(it)])), history };
  }

  /** Checks whether there are no records, without writing anything. */
  async isEmpty(options: CoordinationOptions = {}): Promise<boolean> {
    return (await this.#engine().read(table, options)).entries.length === 0;
  }

  /**
   * Replaces or deletes a record by compare-and-set.
   * @returns the new revision, or undefined if the record or the history has changed.
   */
  async replace(
    history: History,
    id: string,
    revision: number,
    record: TransactionRecord | undefined,
    options?: CoordinationOptions,
  ): Promise<number | undefined> {
    const result = await this.#engine().commit({
      if: [{ table, key: id, revision }, ...history.conditions],
      then: [writeOf(id, record)],
    }, options);
    return result.held ? result.revision : undefined;
  }

  /**
   * Creates or deletes a record, in one write with the others of this turn of the event loop. Only
   * the transaction's coordinator may call this, since the record's revision is not compared.
   * @returns the new revision, or undefined if the history has changed.
   */
  put(
    history: History,
    id: string,
    record: TransactionRecord | undefined,
  ): Promise<number | undefined> {
    let batch = this.#batch;
    if (batch?.history !== history || batch.writes.length >= batchSize) {
      const writes: TableWrite[] = [];
      batch = this.#batch = { history, writes, revision: this.#send(history, writes) };
      this.#lastWrite = batch.revision;
    }
    batch.writes.push(writeOf(id, record));
    return batch.revision;
  }

  /** Resolves when the latest `put` has ended, with or without success. */
  async flushed(): Promise<void> {
    await this.#lastWrite?.catch(() => {});
  }

  async #send(history: History, writes: TableWrite[]): Promise<number | undefined> {
    await this.#host.barrier();
    if (this.#batch?.writes === writes) this.#batch = undefined;
    const { held, revision } = await this.#engine().commit({
      if: history.conditions,
      then: writes,
    });
    if (held) return revision;
    this.#history = undefined;
  }

  async #readHistory(options: CoordinationOptions): Promise<History> {
    const engine = this.#engine();
    for (let tries = 0; tries < 3; tries++) {
      const [{ entries: [id] }, { entries: [mark] }] = await Promise.all(
        [storeId, recoveryMark].map(({ table, key }) => engine.read(table, { ...options, key })),
      );
      const recovery = { ...recoveryMark, revision: mark?.revision ?? 0 };
      if (id !== undefined) {
        return {
          id: `${id.value.subarray(0, 6).toHex()}.${recovery.revision.toString(36)}`,
          conditions: [recovery, { ...storeId, revision: id.revision }],
        };
      }
      await engine.commit({
        if: [{ ...storeId, revision: 0 }, recovery],
        then: [{ ...storeId, value: this.#host.randomBytes(6) }],
      }, options);
    }
    throw new MycnetError("no_quorum", `could not create the table "${storeId.table}"`);
  }
}

function writeOf(key: string, record: TransactionRecord | undefined): TableWrite {
  if (record === undefined) return { table, key, value: undefined };
  // Only a record whose outcome a shard decides needs more than version 1.
  const version = hasDecider(record.xid) ? formatVersions["transaction record"] : 1;
  return { table, key, value: encode(defined({ version, ...record })) };
}

function parseRecord({ key, value, revision }: TableEntry): StoredRecord {
  try {
    const fields = decode(value) as { version?: unknown };
    checkFormat("transaction record", `the record of transaction ${key}`, fields.version);
    return { revision, record: recordSchema.parse(fields) };
  } catch (error) {
    return { revision, error };
  }
}
