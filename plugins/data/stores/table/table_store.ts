/**
 * Shared stores: key-value tables whose values have a schema.
 *
 * A value is validated when it is written, stored as the schema's input, and parsed when it is read.
 * Each record carries the revision of its last write, for compare-and-set.
 */
import { coordinationLimits } from "@mycnet/protocols/coordination/commands";
import { checkName } from "../../../shared/coordination/names.ts";
import {
  anySignal,
  backOff,
  callCancellation,
  codeOf,
  type CoordinationOptions,
  type Host,
  invalidOption,
  type InvalidRecord,
  type ListOptions,
  type Lock,
  MycnetError,
  parseDuration,
  type Schema,
  type SchemaInput,
  type SchemaOutput,
  type SharedStore,
  type StoreEngine,
  type StoreRecord,
  type TableChange,
  type TableComparison,
  type TableEntry,
  type TableRange,
  type TableWrite,
  validateOptions,
  type WatchAllOptions,
  type WriteOptions,
} from "../../../../core/mod.ts";
import { checkKeyCursor } from "../../../shared/shards/paging.ts";
import {
  decodeExpiry,
  expiryKey,
  expiryTable,
  expiryWrite,
} from "../../../shared/coordination/expiry_records.ts";
import { storeTable } from "../../../shared/stores/tables.ts";
import { StoreCodec } from "./codec.ts";
import { checkKeyCount, checkPrimaryKey, checkTotalSize, checkValueSize } from "./write_limits.ts";
import type { UnreadableValues } from "./unreadable_values.ts";
import { listRules, readRules, updateRules, watchAllRules, writeRules } from "./options.ts";

/** The number of attempts of {@linkcode SharedStore.update} before it backs off. */
const promptUpdates = 5;
/** The backoff after that. Of concurrent updates, only one succeeds each time. */
const pauses = { initial: 10, cap: 1000, least: 0 };

/** After a page with skipped records, at least this many are read next. */
const refillRecords = 100;

/** Stands for the revision of a key that was expected to be absent, but can be read. */
const takenRevision = -1;

/** What a write does besides storing its values. */
interface Extras {
  /** When the written keys expire, in ms since the epoch. */
  readonly expiresAt?: number | undefined;
  /** One more condition. */
  readonly guard?: TableComparison | undefined;
  /** The value that an update changes, if only another version's schema accepts it. */
  readonly refused?: unknown;
}

/** The parts of a node that a program's store uses. */
interface StoreSetup {
  /** Waits for the engine that replaces a stopped one. Returns false if none will. */
  readonly replaced?: (signal: AbortSignal) => Promise<boolean>;
  readonly unreadable?: UnreadableValues;
}

/** A shared store in one table of an engine. */
export class TableStore<S extends Schema<unknown, unknown>> implements SharedStore<S> {
  readonly #host: Host;
  readonly #engine: () => StoreEngine;
  readonly #name: string;
  readonly #table: string;
  readonly #codec: StoreCodec;
  readonly #setup: StoreSetup;

  constructor(
    host: Host,
    engine: () => StoreEngine,
    name: string,
    schema: S,
    setup: StoreSetup = {},
  ) {
    this.#setup = setup;
    checkName(name);
    this.#host = host;
    this.#engine = engine;
    this.#name = name;
    this.#table = storeTable(name);
    this.#codec = new StoreCodec(host, name, schema);
  }

  async get(key: string, options?: CoordinationOptions): Promise<SchemaOutput<S> | undefined> {
    validateOptions("store.get", options ??= undefined, readRules);
    const entry = await this.#entry(this.#table, key, options);
    return entry && (await this.#parsed(entry)).value;
  }

  async record(
    key: string,
    options?: CoordinationOptions,
  ): Promise<StoreRecord<SchemaOutput<S>> | undefined> {
    validateOptions("store.record", options ??= undefined, readRules);
    const entry = await this.#entry(this.#table, key, options);
    return entry && await this.#parsed(entry);
  }

  async list(options: ListOptions = {}): Promise<StoreRecord<SchemaOutput<S>>[]> {
    checkKeyCursor(options?.after);
    validateOptions("store.list", options, listRules);
    const { prefix, limit, timeout, signal, onInvalid = refuseInvalid } = options;
    const order = limit === undefined ? undefined : "key";
    let records: StoreRecord<SchemaOutput<S>>[] = [];
    // A short page means the end, so skipped records are made up for.
    for (let { after } = options, wanted = limit;; wanted = Math.max(limit!, refillRecords)) {
      const query = { prefix, order, after, limit: wanted, timeout, signal } as const;
      const { entries } = await this.#engine().read(this.#table, query);
      const valid = await this.#valid(entries, { onInvalid }) as StoreRecord<SchemaOutput<S>>[];
      records = records.concat(valid).slice(0, limit);
      if (entries.length !== wanted || records.length === limit) return records;
      after = entries.at(-1)!.key;
    }
  }

  set(key: string, value: SchemaInput<S>, options?: WriteOptions): Promise<number> {
    return this.#write("store.set", [[key, value]], options);
  }

  async delete(key: string, options?: WriteOptions): Promise<void> {
    await this.#write("store.delete", [[propertyKey(key), undefined]], options);
  }

  async write(
    values:
      | Readonly<Record<string, SchemaInput<S> | undefined>>
      | ReadonlyMap<string, SchemaInput<S> | undefined>,
    options?: WriteOptions,
  ): Promise<number> {
    if (values instanceof Map) return await this.#write("store.write", [...values], options);
    if (
      typeof values !== "object" || values === null || Symbol.iterator in values ||
      values instanceof Promise
    ) {
      throw invalidOption("store.write", "the values must be an object or a Map, by key");
    }
    return await this.#write("store.write", Object.entries(values), options);
  }

  async update<R extends SchemaInput<S> | undefined>(
    key: string,
    change: (present: SchemaOutput<S> | undefined) => R | Promise<R>,
    options: Omit<WriteOptions, "expect"> = {},
  ): Promise<R> {
    validateOptions<WriteOptions>("store.update", options, updateRules);
    const untilMs = this.#host.now() + parseDuration(options.timeout ?? "10s", "timeout");
    for (let tries = 1;; tries++) {
      const { entry, extras } = await this.#readForUpdate(key, options);
      const present = entry &&
        await this.#codec.edit(key, entry.value).catch((error) => this.#failRead(key, error));
      const next = await change(present?.value as SchemaOutput<S> | undefined);
      const input = present !== undefined && next !== undefined
        ? await this.#codec.inputOfUpdate(key, next, present)
        : next;
      try {
        const expect = { [key]: entry?.revision ?? 0 };
        const refused = present?.refused;
        await this.#write(undefined, [[key, input]], { ...options, expect }, {
          ...extras,
          refused,
        });
        return next;
      } catch (error) {
        if (codeOf(error) !== "conflict" || this.#host.now() >= untilMs) throw error;
      }
      if (tries >= promptUpdates) {
        await backOff(this.#host, pauses, tries - promptUpdates, options.signal);
      }
    }
  }

  async *watch(
    key: string,
    options: Omit<WatchAllOptions, "prefix"> = {},
  ): AsyncGenerator<StoreRecord<SchemaOutput<S> | undefined>, void, undefined> {
    const { prefix: _, ...rules } = watchAllRules;
    validateOptions("store.watch", options, rules);
    checkKey(key);
    let last: number | undefined;
    for await (const { revision, entries } of this.#follow({ key }, options.signal)) {
      const written = entries[0]?.value === undefined ? 0 : entries[0].revision;
      if (written === last) continue;
      last = written;
      if (entries.length === 0) yield { key, value: undefined, revision };
      else yield* await this.#valid(entries, options);
    }
  }

  async *watchAll(
    options: WatchAllOptions = {},
  ): AsyncGenerator<StoreRecord<SchemaOutput<S> | undefined>[], void, undefined> {
    validateOptions("store.watchAll", options, watchAllRules);
    const { prefix, signal } = options;
    const known = new Map<string, number>();
    for await (const { kind, revision, entries } of this.#follow({ prefix }, signal)) {
      const changed = entries.filter((it) => known.get(it.key) !== it.revision);
      if (kind === "view") {
        const present = new Set(entries.map((it) => it.key));
        for (const key of known.keys()) {
          if (!present.has(key)) changed.push({ table: this.#table, key, revision });
        }
      }
      for (const { key, value, revision } of changed) {
        if (value === undefined) known.delete(key);
        else known.set(key, revision);
      }
      const records = await this.#valid(changed, options);
      if (records.length > 0 || kind === "view") yield records;
    }
  }

  async *#follow(
    range: TableRange,
    signal: AbortSignal | undefined,
  ): AsyncGenerator<TableChange & { readonly kind: "view" | "change" }, void, undefined> {
    const over = new AbortController();
    using call = callCancellation(this.#host);
    const ends = anySignal(signal, call.signal, over.signal);
    try {
      do yield* this.#engine().watch(this.#table, ends, range); while (
        await this.#setup.replaced?.(ends)
      );
    } finally {
      over.abort();
    }
  }

  /** @param method undefined if the options are validated already. */
  async #write(
    method: string | undefined,
    values: readonly [string, unknown][],
    options: WriteOptions = {},
    { expiresAt, guard, refused }: Extras = {},
  ): Promise<number> {
    if (method !== undefined) validateOptions(method, options, writeRules);
    const { expect = {}, under, ttl } = options;
    const [table, engine] = [this.#table, this.#engine()];
    const at = ttl === undefined ? expiresAt : this.#expiryTime(engine, ttl, values.length);
    const isLatent = engine.lacksExpiry === true;
    if (!isLatent) this.#checkPrimaryKeys(values.map(([key]) => key), options);
    const then: TableWrite[] = [];
    for (const [key, value] of values) {
      checkKey(key);
      const checkSize = (bytes?: Uint8Array) => checkValueSize(this.#name, key, bytes, isLatent);
      // Awaiting a plain value would double the cost of a write.
      const encoding = value === undefined
        ? undefined
        : this.#codec.encode(key, value, checkSize, refused);
      const write = { table, key, value: encoding instanceof Promise ? await encoding : encoding };
      checkSize(write.value); // Its defaults may have been added.
      then.push(write);
      if (at !== undefined && value !== undefined) then.push(expiryWrite({ table, key, at }));
    }
    if (!isLatent) checkTotalSize(then);
    const expected: TableComparison[] = [];
    for (const key of Object.keys(expect)) expected.push({ table, key, revision: expect[key] });
    if (under !== undefined) expected.push(under.record);
    if (guard !== undefined) expected.push(guard);
    const { held, revision } = await engine.commit({ if: expected, then }, options);
    if (held) return revision;
    const retried = await this.#replaceExpired(expected, then, options);
    if (retried !== undefined) return retried;
    if (under !== undefined && !await this.#holds(under, options)) {
      throw new MycnetError("lease_lost", `the lock "${under.name}" is no longer held`);
    }
    const keys = Object.keys(expect).map((it) => JSON.stringify(it)).join(" or ");
    throw new MycnetError("conflict", `${keys} of "${this.#name}" is not at the expected revision`);
  }

  #checkPrimaryKeys(written: readonly string[], { expect = {}, under }: WriteOptions): void {
    const expected = Object.keys(expect);
    checkKeyCount("values", written.length);
    checkKeyCount("expect", expected.length, under !== undefined);
    for (const key of [...written, ...expected]) {
      checkKey(key);
      checkPrimaryKey(this.#name, key);
    }
  }

  /**
   * Repeats a write that has expected a key to be absent, if that key has expired and only waits for
   * its deletion. Returns the write's revision, or undefined if the conflict is real.
   */
  async #replaceExpired(
    expected: readonly TableComparison[],
    then: readonly TableWrite[],
    options: CoordinationOptions,
  ): Promise<number | undefined> {
    const engine = this.#engine();
    const isAbsence = (it: TableComparison) => it.table === this.#table && it.revision === 0;
    if (engine.lacksExpiry || !expected.some(isAbsence)) return undefined;
    const stored = await Promise.all(
      expected.map(async (it) =>
        isAbsence(it) ? { ...it, revision: await this.#expiredRevision(it.key!, options) } : it
      ),
    );
    // The sweeper may delete such a key at any moment, which makes the first comparison hold.
    const isDifferent = stored.some((it, at) => it.revision !== expected[at].revision);
    if (stored.some((it) => it.revision === takenRevision)) return undefined;
    for (const comparisons of isDifferent ? [stored, expected] : [expected]) {
      const { held, revision } = await engine.commit({ if: comparisons, then }, options);
      if (held) return revision;
    }
    return undefined;
  }

  /** Returns the revision that an absent key has if it is expired, or else 0. */
  async #expiredRevision(key: string, options: CoordinationOptions): Promise<number> {
    // In this order, a key that is still at its record's revision was hidden because of that record.
    const record = await this.#entry(expiryTable, expiryKey(this.#table, key), options);
    const entry = await this.#entry(this.#table, key, options);
    return entry === undefined ? record?.revision ?? 0 : takenRevision;
  }

  #expiryTime(engine: StoreEngine, ttl: number | string, keys: number): number {
    if (engine.lacksExpiry) {
      throw new MycnetError("invalid_argument", "ttl: keys of a latent store cannot expire", {
        remedy: "Use the primary tier, or `bound: true` for values that expire with their node.",
      });
    }
    const most = coordinationLimits.items / 2;
    if (keys <= most) return this.#host.wallTime() + parseDuration(ttl, "ttl");
    throw new MycnetError(
      "invalid_argument",
      `ttl: ${keys} keys in one write; the limit is ${most}`,
    );
  }

  /** Reads a key, and the expiry that an update of it has to keep. */
  async #readForUpdate(
    key: string,
    options: WriteOptions,
  ): Promise<{ entry: TableEntry | undefined; extras?: Extras }> {
    if (options.ttl !== undefined || this.#engine().lacksExpiry) {
      return { entry: await this.#entry(this.#table, key, options) };
    }
    const record = { table: expiryTable, key: expiryKey(this.#table, key) };
    const [entry, expiry] = await Promise.all([
      this.#entry(this.#table, key, options),
      this.#entry(record.table, record.key, options),
    ]);
    const applies = expiry !== undefined && expiry.revision === entry?.revision;
    // The two reads may be of different revisions.
    const guard = { ...record, revision: expiry?.revision ?? 0 };
    return {
      entry,
      extras: { guard, expiresAt: applies ? decodeExpiry(expiry.value)?.at : undefined },
    };
  }

  async #entry(
    table: string,
    key: string,
    { timeout, signal }: CoordinationOptions = {},
  ): Promise<TableEntry | undefined> {
    checkKey(key);
    return (await this.#engine().read(table, { key, timeout, signal })).entries[0];
  }

  async #holds({ record }: Pick<Lock, "record">, options: CoordinationOptions): Promise<boolean> {
    return (await this.#entry(record.table, record.key, options))?.revision === record.revision;
  }

  async #parsed({ key, value, revision }: TableEntry): Promise<StoreRecord<SchemaOutput<S>>> {
    try {
      return { key, value: await this.#codec.parse(key, value) as SchemaOutput<S>, revision };
    } catch (error) {
      return this.#failRead(key, error);
    }
  }

  /** Rethrows the error of a read. An unreadable value also goes into the node's health. */
  #failRead(key: string, error: unknown): never {
    if (codeOf(error) !== "corrupted") throw error;
    this.#setup.unreadable?.add(this.#name, key, async () => {
      const entry = await this.#entry(this.#table, key);
      if (entry !== undefined) await this.#codec.parse(key, entry.value);
    });
    throw error;
  }

  /** Parses entries, and reports those that do not match the schema instead of returning them. */
  async #valid(
    entries: TableChange["entries"],
    { onInvalid }: WatchAllOptions,
  ): Promise<StoreRecord<SchemaOutput<S> | undefined>[]> {
    const results = await Promise.allSettled(
      entries.map((it) =>
        it.value === undefined
          ? { key: it.key, value: undefined, revision: it.revision }
          : this.#parsed(it)
      ),
    );
    return results.flatMap((result, i) => {
      if (result.status === "fulfilled") return [result.value];
      const [{ key, revision }, error] = [entries[i], result.reason];
      if (codeOf(error) !== "corrupted") throw error;
      if (onInvalid !== undefined) onInvalid({ key, revision, error });
      else {this.#codec.warn(
          "Skipped a store record that does not match the schema",
          key,
          error.message,
        );}
      return [];
    });
  }
}

/** A listing that left a record out unasked would look whole. */
function refuseInvalid({ error }: InvalidRecord): never {
  throw error;
}

/** Without this, a missing key would select the whole table. */
function checkKey(key: unknown): void {
  if (typeof key === "string") return;
  throw new MycnetError("invalid_argument", `key: must be a string, not ${typeof key}`);
}

/** `write` takes numbers as keys, as any object does, so `delete` takes them too. */
function propertyKey(key: string | number): string {
  return typeof key === "number" ? `${key}` : key;
}
