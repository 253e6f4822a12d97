/** The handlers of the store routes. They reach only tables named `store/<name>`. */
import { decode } from "@mycnet/protocols/codec";
import { z } from "zod";
import { invalidFields, limitBody, readJson } from "../../../shared/http/body.ts";
import { eventResponse } from "../../../shared/http/event_stream.ts";
import { fromJsonValue, parseJson, toJsonValue } from "../../../shared/http/json_values.ts";
import { problemOf } from "../../../shared/http/problem.ts";
import {
  type AdminVisitor,
  drained,
  formatIssues,
  type Host,
  MycnetError,
  parseValue,
  type Schema,
  type StoreEngine,
  type TableEntry,
  textOf,
  withTimeout,
  type WriteOptions,
} from "../../../../core/mod.ts";
import { RequestLimit } from "../../../shared/http/request_limit.ts";
import type {
  deleteQuery,
  listQuery,
  recordQuery,
  setQuery,
  WatchItem,
  watchQuery,
  WriteReceipt,
} from "./messages.ts";
import { storeTable } from "../../../shared/stores/tables.ts";
import type { JsonRecord, RecordPage } from "../../../shared/views/store_views.ts";
import { TableStore } from "../table/table_store.ts";
import type { EventResponse } from "../../../shared/http/route_types.ts";

/** The longest JSON text of a value, in bytes. */
const maxJsonBytes = 8 << 20;
/** How long that text may take to arrive, in ms. */
const bodyMs = 30_000;
/** A page ends with the record that takes its stored values above this, in bytes. */
const pageBytes = 2 << 20;
/** How often a watch checks that its token is still valid, in ms. */
const recheckMs = 1000;

/** The dependencies of {@linkcode StoreApi}. */
export interface StoreApiSetup {
  readonly host: Host;
  /** Aborts when the engine's plugin stops. */
  readonly signal: AbortSignal;
  readonly engine: StoreEngine;
  /** The schemas with which this node's program has opened stores, by store name. */
  readonly schemas: ReadonlyMap<string, Schema<unknown, unknown>>;
}

function keyOnly({ key, revision, value }: TableEntry): JsonRecord {
  return { key, revision, bytes: value.length };
}

/** One unreadable value must not hide the others, so it gets an `error` instead. */
function withValue(entry: TableEntry): JsonRecord {
  try {
    return { ...keyOnly(entry), value: toJsonValue(decode(entry.value)) };
  } catch (error) {
    return { ...keyOnly(entry), error: textOf(error) };
  }
}

function conditions(key: string, expect: string | undefined, signal: AbortSignal): WriteOptions {
  return { signal, expect: expect === undefined ? {} : { [key]: Number(expect) } };
}

/** Lists, reads, writes, deletes and watches the stores of one engine over HTTP. */
export class StoreApi {
  readonly #setup: StoreApiSetup;
  /** A listing holds a page in memory, and a write its body. */
  readonly #listings = new RequestLimit(8, "store listings");
  readonly #writes = new RequestLimit(64, "store writes");
  readonly #watches = new RequestLimit(64, "store watches");

  constructor(setup: StoreApiSetup) {
    this.#setup = setup;
  }

  async list(
    { store, prefix, after, limit, values }: z.output<typeof listQuery>,
    signal: AbortSignal,
  ): Promise<RecordPage> {
    using _place = this.#listings.enter();
    const query = { prefix, after, limit: limit + 1, signal };
    const { entries } = await this.#setup.engine.read(storeTable(store), query);
    const records: JsonRecord[] = [];
    let bytes = 0;
    for (const entry of entries) {
      if (records.length >= limit || bytes > pageBytes) {
        return { records, next: records.at(-1)!.key };
      }
      records.push(values === "true" ? withValue(entry) : keyOnly(entry));
      if (values === "true") bytes += entry.value.length;
    }
    return { records };
  }

  async #entry(store: string, key: string, signal: AbortSignal): Promise<TableEntry | undefined> {
    const { entries } = await this.#setup.engine.read(storeTable(store), { key, signal });
    return entries.find((it) => it.key === key);
  }

  async get(
    { store, key }: z.output<typeof recordQuery>,
    signal: AbortSignal,
  ): Promise<JsonRecord> {
    const entry = await this.#entry(store, key, signal);
    const place = `key ${JSON.stringify(key)} of store ${JSON.stringify(store)}`;
    if (entry === undefined) {
      throw new MycnetError("not_found", `${place} does not exist`, {
        remedy: "`mycnet store list <store>` shows the keys.",
      });
    }
    const record = withValue(entry);
    if (record.error === undefined) return record;
    throw new MycnetError("corrupted", `${place} cannot be shown as JSON: ${record.error}`, {
      remedy: "Read it from a program, or overwrite or delete it.",
    });
  }

  async set(
    { store, key, expect, force, ttl }: z.output<typeof setQuery>,
    request: Request,
  ): Promise<WriteReceipt> {
    using _place = this.#writes.enter();
    const { host, schemas } = this.#setup;
    const { signal } = request;
    const body = await withTimeout(
      { host, ms: bodyMs, what: "the client", signal },
      (late) => readJson(limitBody(request, maxJsonBytes), late, parseJson),
    );
    if (body === undefined) throw invalidFields([{ field: "body", message: "send a JSON value" }]);
    const value = fromJsonValue(body, "value");
    const schema = force === "true" ? undefined : schemas.get(store);
    const issues = schema && (await parseValue(schema, value)).issues;
    if (issues !== undefined) {
      const message = `value: does not match the schema of store ${JSON.stringify(store)}`;
      throw new MycnetError("invalid_argument", `${message}: ${formatIssues(issues)}`, {
        remedy: "Correct the value, or add --force to write it without the check.",
      });
    }
    const revision = await this.#store(store, schema).set(key, value, {
      ...conditions(key, expect, signal),
      ttl,
    });
    return { key, revision, validated: schema !== undefined };
  }

  async delete(
    { store, key, expect }: z.output<typeof deleteQuery>,
    signal: AbortSignal,
  ): Promise<{ key: string; existed: boolean }> {
    const existed = await this.#entry(store, key, signal) !== undefined;
    await this.#store(store).delete(key, conditions(key, expect, signal));
    return { key, existed };
  }

  /** Writes go through the class that programs use, so both store the same bytes. */
  #store(
    name: string,
    schema: Schema<unknown, unknown> = z.unknown(),
  ): TableStore<Schema<unknown, unknown>> {
    const { host, engine } = this.#setup;
    return new TableStore(host, () => engine, name, schema);
  }

  watch(
    query: z.output<typeof watchQuery>,
    visitor: AdminVisitor,
    signal: AbortSignal,
  ): EventResponse<WatchItem> {
    const { host } = this.#setup;
    const owned = new DisposableStack();
    owned.use(this.#watches.enter());
    const over = new AbortController();
    const checkToken = () => {
      if (visitor.administers) return;
      over.abort(new MycnetError("unauthenticated", "the token is no longer valid"));
    };
    owned.use(host.every(recheckMs, checkToken));
    // The endpoint stops before the engine, and would wait for this stream.
    owned.use(
      host.on(
        drained,
        () => over.abort(new MycnetError("closed", "the node is draining or stopping")),
      ),
    );
    const ends = AbortSignal.any([signal, over.signal, this.#setup.signal]);
    const items = this.#items(query, ends);
    return eventResponse<WatchItem>(host, {
      async next() {
        const { done = false, value } = await items.next();
        checkToken();
        over.signal.throwIfAborted();
        return { done, value };
      },
      problem: problemOf,
      finished() {
        owned.dispose();
        over.abort();
        items.return().catch(() => {}); // The client is gone.
      },
    });
  }

  async *#items(
    { store, key, prefix }: z.output<typeof watchQuery>,
    signal: AbortSignal,
  ): AsyncGenerator<WatchItem, void> {
    for await (const news of this.#setup.engine.watch(storeTable(store), signal, { key, prefix })) {
      const { kind, revision } = news;
      if (kind === "view") yield { type: "snapshot", revision };
      for (const entry of news.entries) {
        if (!entry.key.startsWith(prefix)) continue;
        yield entry.value === undefined
          ? { type: "delete", key: entry.key, revision: entry.revision }
          : { type: "set", ...withValue(entry) };
      }
      if (kind === "view") yield { type: "synced", revision };
    }
  }
}
