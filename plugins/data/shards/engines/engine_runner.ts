/** Runs a {@linkcode ShardEngine} during a term, and again after each restore. */
import { decode, encode } from "@mycnet/protocols/codec";
import {
  appendEvents,
  deleteSession,
  type EventRange,
  recordRow,
  type Row,
  sessionOfRow,
  viewRecord,
} from "@mycnet/protocols/sessions";
import {
  CallError,
  raceTimeout,
  type SessionCallContext,
  type SessionDefinition,
  sessionLimits,
  withoutCallContext,
} from "../../../../core/mod.ts";
import { BundledRows } from "./bundles.ts";
import {
  type Bundling,
  type CallResult,
  type EngineDefinition,
  type EngineShard,
  type FollowedRow,
  prefetchMs,
  type RowWrite,
  type ShardEngine,
  type ShardRows,
} from "./engine.ts";
import type { QueryScheduler } from "../queries/query_scheduler.ts";
import { requestMs } from "../requests/engine_client.ts";
import { recordRows } from "../rows/row_order.ts";
import type { PendingOutcomes } from "../transactions/pending_outcomes.ts";
import { receiptOf } from "../../sessions/calls/calls.ts";
import type { Subscriptions } from "../term/subscriptions.ts";
import { rowPrefix } from "../rows/row_keys.ts";
import type {
  AnyHandlers,
  SessionMethod,
  SessionType,
} from "../../sessions/handlers/session_type.ts";
import type { Term } from "../term/term.ts";

/** How long a read waits for prepared transactions, in ms. One in doubt must not block it. */
const outcomesMs = 1000;
/** How many of a row's events are kept for subscribers that resume. */
const retention = { count: 1000, bytes: sessionLimits.retainedEventBytes };

/** Returns the session handlers of an engine's type. Only the calls of transactions reach them. */
export function transactionHandlers(
  type: SessionDefinition,
  engine: EngineDefinition,
): AnyHandlers {
  const refuse = (): never => {
    throw new CallError("invalid_argument", `${type.name} cannot be called in a transaction`);
  };
  const { create, call } = engine.transactions ?? { create: () => null, call: refuse };
  const methods = Object.keys(type.methods).map((name) => [name, call]);
  return { ...Object.fromEntries(methods), create };
}

/** The engine of one term. */
export class EngineRunner {
  readonly #type: SessionType;
  readonly #term: Term;
  readonly #outcomes: PendingOutcomes;
  readonly #subscriptions: Subscriptions;
  readonly #definition: EngineDefinition;
  readonly #queries: QueryScheduler;
  readonly #ownWrites = new WeakSet<readonly Row[]>();
  /** By key, the turn of the latest call that waits for the disk, or behind one that does. */
  readonly #turns = new Map<string, Promise<unknown>>();
  #running: { readonly engine: ShardEngine; readonly stopping: AbortController } | undefined;

  constructor(
    type: SessionType,
    term: Term,
    outcomes: PendingOutcomes,
    subscriptions: Subscriptions,
    definition: EngineDefinition,
    queries: QueryScheduler,
  ) {
    this.#queries = queries;
    this.#type = type;
    this.#term = term;
    this.#outcomes = outcomes;
    this.#subscriptions = subscriptions;
    this.#definition = definition;
    term.primary.signal.addEventListener("abort", () => this.restart(), { once: true });
    this.restart();
  }

  /** See `EngineDefinition.bundling`. */
  get bundling(): Bundling | undefined {
    return this.#definition.bundling;
  }

  /** Stops the engine, and starts another if the shard is serving. */
  restart(): void {
    const term = this.#term;
    this.#running?.stopping.abort(term.notOwner(true));
    this.#running = undefined;
    if (!term.isOpen || term.needsRepair || term.restore.phase !== "open") return;
    const stopping = new AbortController();
    const engine = withoutCallContext(() => this.#definition.start(this.shardFor(stopping.signal)));
    this.#running = { engine, stopping };
  }

  /** Runs a call once its rows are in memory. The calls of a key run in the order of their arrival. */
  call({ name }: SessionMethod, input: unknown, context: SessionCallContext): Promise<unknown> {
    const { key } = context.sessionCall;
    const reading = this.#prefetch(name, input, key);
    const previous = this.#turns.size > 0 ? this.#turns.get(key) : undefined;
    if (reading === undefined && previous === undefined) return this.#run(name, input, context);
    const read = reading && raceTimeout<unknown>(this.#type.host, prefetchMs, reading, () => {});
    return this.#runLater(Promise.all([previous, read]), name, input, context);
  }

  #prefetch(method: string, input: unknown, key: string): Promise<unknown> | undefined {
    try {
      return this.#running?.engine.prefetch?.(method, input, key) ?? this.#term.copy.untilRoom();
    } catch {
      return undefined; // The call meets the same error.
    }
  }

  async #runLater(
    turn: Promise<unknown>,
    name: string,
    input: unknown,
    context: SessionCallContext,
  ): Promise<unknown> {
    const { key } = context.sessionCall;
    const running = this.#running;
    this.#turns.set(key, turn);
    await turn;
    if (this.#turns.get(key) === turn) this.#turns.delete(key);
    if (this.#running !== running || !this.#term.isOpen) throw this.#term.notOwner(false);
    if (context.deadline() <= 0) {
      const message = `the deadline passed while ${this.#type.name}/${key} was read from disk`;
      throw new CallError("deadline_exceeded", message);
    }
    if (context.isAborted) throw context.signal.reason;
    return await this.#run(name, input, context);
  }

  /** Runs a call, unless an earlier attempt has stored its result. */
  async #run(name: string, input: unknown, context: SessionCallContext): Promise<unknown> {
    const term = this.#term;
    const earlier = this.#storedResult(context);
    try {
      const run = () => this.#running!.engine.call(name, input, context);
      return term.answer(earlier === undefined ? await withoutCallContext(run) : decode(earlier));
    } catch (error) {
      return await term.fail(error);
    }
  }

  #storedResult({ sessionCall }: SessionCallContext): Uint8Array | undefined {
    const result = this.#term.resultOf(sessionCall.client, sessionCall.sequence);
    if (result === "gone") throw new CallError("answer_gone", "this call is a late duplicate");
    return result;
  }

  /** See `ShardEngine.isEmpty`. A shard that is closed for a restore has no engine to ask. */
  isEmpty(): boolean {
    if (this.#running !== undefined) return this.#running.engine.isEmpty();
    if (this.#term.needsRepair) return this.#term.scan(recordRows, 1).next().done === true;
    using stack = new DisposableStack();
    const { signal } = stack.adopt(new AbortController(), (it) => it.abort());
    return this.#definition.start(this.shardFor(signal)).isEmpty();
  }

  /** See `ShardEngine.followedRow`. */
  followedRow(key: string): FollowedRow | undefined {
    return this.#running?.engine.followedRow?.(key);
  }

  /** Notes the rows of a committed change. */
  committed(rows: readonly Row[]): void {
    if (this.#ownWrites.delete(rows)) return;
    for (const row of rows) {
      const key = row.value && sessionOfRow(row.key);
      if (key !== undefined) this.#running?.engine.committed(key);
    }
  }

  /** Returns the shard as an engine sees it. Its writes throw once the signal has aborted. */
  shardFor(signal: AbortSignal): EngineShard {
    const [type, term] = [this.#type, this.#term];
    const work = { readOnly: false, isSynchronous: false, recentMs: 0 };
    const stored = this.#storedRows(signal);
    const rows = this.bundling ? new BundledRows(stored, this.bundling, type.format) : stored;
    return {
      signal,
      committed: () => term.answer(null),
      async startWork() {
        await term.handlers.hold(work, Infinity);
        return term.handlers.track(work, () => {});
      },
      requestNewerHost: () => term.primary.requestNewerHost?.() ?? false,
      number: term.primary.shard,
      mayFollowCrash: term.mayFollowCrash,
      isPaused: term.restore.isPaused,
      history: `${term.primary.lineage}/${term.restore.run}`,
      format: type.format,
      endSubscriptions: (key) => this.#subscriptions.end(key),
      settled: () => raceTimeout<unknown>(type.host, outcomesMs, this.#outcomes.all(), () => {}),
      load: async <T>(
        keys: Iterable<string>,
        call: SessionCallContext | undefined,
        decide: () => T,
      ) => {
        const wanted = Array.from(keys, recordRow);
        await type.host.barrier();
        signal.throwIfAborted();
        for (const row of wanted) term.read(row);
        const earlier = call && this.#storedResult(call);
        return earlier === undefined ? decide() : decode(earlier) as T;
      },
      query: (kind, call, read) =>
        this.#query(kind, call, () => {
          signal.throwIfAborted();
          return read();
        }),
      get: (key) => rows.get(key),
      scan: (prefix, after, expected) => rows.scan(prefix, after, expected),
      write: (writes, call) => rows.write(writes, call),
      prefetch: (key) => rows.prefetch?.(key),
      prefetchRange: (after, expected) => rows.prefetchRange?.(after, expected),
    };
  }

  #query<T>(kind: string, call: SessionCallContext, read: () => T): Promise<Awaited<T>> {
    const request = {
      kind,
      caller: call.caller.id,
      client: call.metadata.client,
      priority: call.ambient.priority,
      timeoutMs: Math.min(call.deadline(), requestMs),
      signal: call.signal,
    };
    return this.#queries.run(request, (step) => step(read));
  }

  #storedRows(signal: AbortSignal): ShardRows {
    const term = this.#term;
    return {
      get(key) {
        const value = term.peek(recordRow(key));
        return value && viewRecord(value).state;
      },
      scan: (prefix, after, expected) =>
        term.scan([recordRow(after), `${rowPrefix(prefix)}\u{10ffff}`], expected)
          .map((it) => [sessionOfRow(it.key)!, viewRecord(it.value).state]),
      write: (writes, call) => {
        signal.throwIfAborted();
        this.#write(writes, call);
      },
      prefetch: (key) => signal.aborted ? undefined : term.prefetch(key),
      prefetchRange: (after, expected) =>
        signal.aborted ? undefined : term.copy.prefetchRange(recordRow(after), expected),
    };
  }

  #write(writes: Iterable<RowWrite>, call: CallResult | undefined): void {
    const time = this.#type.host.wallTime();
    const rows: Row[] = [];
    const notifications: (() => void)[] = [];
    for (const [key, state, events] of writes) {
      if (events !== undefined) notifications.push(this.#addWithEvents(key, state, events, rows));
      else if (state === undefined) rows.push({ key: recordRow(key), value: undefined, due: 0 });
      else rows.push(this.#rowOf(key, state, undefined));
    }
    this.#ownWrites.add(rows);
    this.#term.append({
      time,
      rows,
      receipt: call && receiptOf(call.context, encode(call.result), time),
      onCommit: notifications.length === 0 ? undefined : () => notifications.forEach((it) => it()),
    });
  }

  /** Adds the writes of a row with events. Returns the function that tells its subscribers. */
  #addWithEvents(
    key: string,
    state: Uint8Array | undefined,
    events: readonly Uint8Array[],
    rows: Row[],
  ): () => void {
    const { read } = this.#term;
    const stored = this.#term.recordOf(key)?.events;
    if (state === undefined) {
      deleteSession(key, stored, read, rows);
      return () => this.#subscriptions.end(key);
    }
    const range = appendEvents(key, stored, events, retention, read, rows);
    const [, , last] = range;
    rows.push(this.#rowOf(key, state, range));
    return () => this.#subscriptions.publish(key, last, events);
  }

  #rowOf(key: string, state: Uint8Array, events: EventRange | undefined): Row {
    return this.#type.write(key, { stateVersion: 1, state, usedAt: 0, timers: [], events });
  }
}
