/**
 * Adapts an engine to the shard runtime. Each of the engine's rows is stored as the state of a
 * session with that key.
 *
 * Towards the runtime, it is the `CallRunner` of a primary: it orders each key's calls, answers
 * retries from stored results, and holds answers until they are committed. Towards the engine, it
 * provides the `EngineShard`. The engine is restarted after each restore or repair, because its
 * memory would be out of date.
 *
 * The class has two halves. The methods up to `committed` are called by the runtime. `#shardFor`
 * and those below it are called by the engine.
 */
import { ChurnMap } from "@mycnet/protocols/churn-map";
import { decode, encode } from "@mycnet/protocols/codec";
import {
  appendEvents,
  deleteSession,
  type EventRange,
  recordRow,
  type Row,
  sessionOfRow,
  viewRecord,
  writeRecord,
} from "@mycnet/protocols/sessions";
import {
  allocate,
  CallError,
  type ChangesInput,
  raceTimeout,
  type SessionCallContext,
  sessionLimits,
  withoutCallContext,
} from "../../../../core/mod.ts";
import type { SessionImage } from "../../../shared/backup/blocks.ts";
import type { CallRunner, PrimaryBase, TypeCode } from "../primary/primary.ts";
import type { QueryScheduler } from "../queries/query_scheduler.ts";
import type { DamagedRows, RepairSteps } from "../repair/damaged_rows.ts";
import { requestMs } from "../requests/engine_client.ts";
import { rowPrefix } from "../rows/row_keys.ts";
import { recordRows } from "../rows/row_order.ts";
import { receiptOf } from "../term/receipts.ts";
import type { ShardType } from "../term/shard_type.ts";
import type { FollowedRow, Subscriptions } from "../term/subscriptions.ts";
import type { Term } from "../term/term.ts";
import type { TermPart } from "../term/term_part.ts";
import type { PendingOutcomes } from "../transactions/pending_outcomes.ts";
import type { Staging } from "../transactions/staging.ts";
import { BundledRows, isBundle, unbundle } from "./bundles.ts";
import { CommittedWork } from "./committed_work.ts";
import { damagedShard } from "./damaged_shard.ts";
import {
  type CallResult,
  type EngineDefinition,
  type EngineShard,
  prefetchMs,
  type RowWrite,
  type ShardEngine,
  type ShardRows,
} from "./engine.ts";
import { stageRow } from "./staged_rows.ts";

/** How many of a row's events are kept for subscribers that resume. */
const retention = { count: 1000, bytes: sessionLimits.retainedEventBytes };

/** Returns the code of a type that an engine serves. */
export function engineCode(
  base: Pick<ShardType, "definition" | "host">,
  engine: EngineDefinition,
  queries: QueryScheduler,
): TypeCode {
  const { name, version } = base.definition;
  const write: ShardType["write"] = (key, record, allocateBytes = allocate) =>
    writeRecord(key, record, Infinity, allocateBytes);
  return {
    type: { ...base, name, hasEngine: true, write },
    version: () => engine.version?.() ?? version + 1,
    addsWork: (method) => engine.newWork?.includes(method) ?? false,
    start: (primary) => primary.term.add(new EngineRunner(primary, engine, queries)),
  };
}

/** The engine of one term. */
export class EngineRunner implements CallRunner, TermPart {
  readonly #type: ShardType;
  readonly #term: Term;
  readonly #outcomes: PendingOutcomes;
  readonly #subscriptions: Subscriptions;
  readonly #definition: EngineDefinition;
  readonly #queries: QueryScheduler;
  /** The engine's own uncommitted changes, of which `committed` need not notify it. */
  readonly #ownWrites = new WeakSet<readonly Row[]>();
  /** By key: resolves when the key's last waiting call may run. Calls wait for rows to be read. */
  readonly #turns = new ChurnMap<string, Promise<unknown>>();
  /**
   * The present engine, and the controller that stops it. Undefined while the shard is not serving.
   */
  #running: { readonly engine: ShardEngine; readonly stopping: AbortController } | undefined;
  /** True if the shard has been out of service, other than for a handover. */
  #followsOutage: boolean;

  constructor(primary: PrimaryBase, definition: EngineDefinition, queries: QueryScheduler) {
    this.#queries = queries;
    this.#type = primary.type;
    this.#term = primary.term;
    this.#outcomes = primary.participant.outcomes;
    this.#subscriptions = primary.subscriptions;
    this.#definition = definition;
    this.#followsOutage = primary.term.mayFollowCrash;
    primary.term.primary.signal.addEventListener("abort", () => this.close(), { once: true });
  }

  /** Stops the engine, and starts another if the shard is serving. */
  resume(): void {
    const term = this.#term;
    this.close();
    if (!term.isOpen || term.needsRepair || term.restore.phase !== "open") {
      this.#followsOutage = true;
      return;
    }
    const stopping = new AbortController();
    const shard = this.#shardFor(stopping.signal);
    this.#running = { engine: withoutCallContext(() => this.#definition.start(shard)), stopping };
  }

  close(): void {
    this.#running?.stopping.abort(this.#term.notOwner(true));
    this.#running = undefined;
  }

  async callInTransaction(
    method: string,
    input: unknown,
    context: SessionCallContext,
    staging: Staging,
  ): Promise<unknown> {
    const handler = this.#definition.transactions;
    if (handler === undefined) {
      const message = `${this.#type.name} cannot be called in a transaction`;
      throw new CallError("invalid_argument", message);
    }
    this.#checkDiskSpace(method, context);
    return await stageRow(this.#type, handler, input, context, staging);
  }

  *repair(rows: DamagedRows, signal: AbortSignal): RepairSteps {
    const { repair, bundling } = this.#definition;
    const time = Math.floor(this.#type.host.wallTime());
    if (repair) yield* repair(damagedShard(this.#shardFor(signal), bundling, rows, time));
  }

  /**
   * A bundle, a row that holds several small ones, is backed up as those. Any release reads them.
   */
  imagesOf(image: SessionImage): SessionImage[] {
    const { bundling } = this.#definition;
    const [key, stateVersion, state, changedAt] = image;
    if (bundling === undefined || !isBundle(bundling, key)) return [image];
    return unbundle(bundling, [key, state])
      .map(([member, value]) => [member, stateVersion, value, changedAt]);
  }

  /**
   * Runs a call once its rows are in memory. The calls of a key run in the order of their arrival.
   */
  async call(method: string, input: unknown, context: SessionCallContext): Promise<unknown> {
    const term = this.#term;
    const running = this.#running;
    const { key } = context.sessionCall;
    // Even if its rows are in memory, it must not overtake a call that still waits for the disk.
    const previous = this.#turns.get(key);
    const reading = this.#prefetch(method, input, key);
    // Otherwise it runs at once, and so counts for the server's time slice.
    if (previous !== undefined || reading !== undefined) {
      const turn = Promise.all([previous, reading]);
      this.#turns.set(key, turn);
      await turn;
      const isLastInLine = this.#turns.get(key) === turn;
      if (isLastInLine) this.#turns.delete(key);
    }

    const isSameEngine = running !== undefined && running === this.#running;
    if (!isSameEngine || !term.isOpen) throw term.notOwner(false);
    if (context.deadline() <= 0) {
      const message = `the deadline passed while ${this.#type.name}/${key} was read from disk`;
      throw new CallError("deadline_exceeded", message);
    }
    if (context.isAborted) throw context.signal.reason;
    this.#checkDiskSpace(method, context);

    const earlier = this.#storedResult(context);
    try {
      const run = () => running.engine.call(method, input, context);
      return term.answer(earlier === undefined ? await withoutCallContext(run) : decode(earlier));
    } catch (error) {
      return await term.fail(error);
    }
  }

  /** Refuses new work while disk space is short. Critical calls and retries with a result pass. */
  #checkDiskSpace(method: string, { priority, sessionCall }: SessionCallContext): void {
    const term = this.#term;
    if (priority === "critical" || !this.#definition.newWork?.includes(method)) return;
    if (term.resultOf(sessionCall.client, sessionCall.sequence) === undefined) {
      term.growth.checkRoom();
    }
  }

  /** Waits at most `prefetchMs` for a call's rows. The call reads the rest synchronously. */
  #prefetch(method: string, input: unknown, key: string): Promise<unknown> | undefined {
    // After an error, the call meets the same one.
    try {
      const reading = this.#running?.engine.prefetch?.(method, input, key) ??
        this.#term.copy.untilRoom();
      if (reading === undefined) return undefined;
      return raceTimeout<unknown>(this.#type.host, prefetchMs, reading, () => {}).catch(() => {});
    } catch {
      return undefined;
    }
  }

  /** Returns the result that an earlier attempt has stored. @throws if that has been dropped. */
  #storedResult({ sessionCall }: SessionCallContext): Uint8Array | undefined {
    const result = this.#term.resultOf(sessionCall.client, sessionCall.sequence);
    if (result === "gone") throw new CallError("answer_gone", "this call is a late duplicate");
    return result;
  }

  /**
   * True if a restore would overwrite nothing of value. A shard that is closed for a restore has no
   * engine, so one is started just for this question.
   */
  isEmpty(): boolean {
    if (this.#running !== undefined) return this.#running.engine.isEmpty();
    if (this.#term.needsRepair) return this.#term.isEmpty(recordRows);
    using stack = new DisposableStack();
    const { signal } = stack.adopt(new AbortController(), (it) => it.abort());
    return this.#definition.start(this.#shardFor(signal)).isEmpty();
  }

  stateOf(key: string): Promise<Uint8Array | undefined> | undefined {
    return this.#running?.engine.stateOf?.(key);
  }

  changes(input: ChangesInput, context: SessionCallContext): AsyncIterable<unknown> {
    if (this.#running === undefined) throw this.#term.notOwner(false);
    return this.#running.engine.changes!(input, context);
  }

  followedRow(key: string): FollowedRow | undefined {
    return this.#running?.engine.followedRow?.(key);
  }

  /**
   * Notifies the engine of committed rows that it has not written itself, as from a transaction.
   */
  committed(rows: readonly Row[]): void {
    if (this.#ownWrites.delete(rows)) return;
    for (const row of rows) {
      const key = row.value && sessionOfRow(row.key);
      if (key !== undefined) this.#running?.engine.committed(key);
    }
  }

  /** Returns the shard as an engine sees it. Its writes throw once the signal has aborted. */
  #shardFor(signal: AbortSignal): EngineShard {
    const type = this.#type;
    const term = this.#term;
    const { bundling } = this.#definition;
    // How the term's `RunningHandlers` count the engine's background work, so that a move can wait.
    const singleWork = { readOnly: false, isSynchronous: false, recentMs: 0 };
    const repeatableWork = { ...singleWork, isRepeatable: true };
    const stored = this.#storedRows(signal);
    const rows = bundling ? new BundledRows(stored, bundling) : stored;
    return {
      signal,
      committed: () => term.untilCommitted(),
      async startWork(isRepeatable) {
        const work = isRepeatable ? repeatableWork : singleWork;
        await term.handlers.hold(work, Infinity);
        return term.handlers.track(work, () => {});
      },
      requestNewerHost: () => term.primary.requestNewerHost(),
      number: term.primary.shard,
      mayFollowCrash: term.mayFollowCrash,
      isPaused: term.restore.isPaused,
      // It changes when the shard loses data or is restored, so the engine can tell older work
      // apart.
      history: `${term.primary.lineage}/${term.restore.run}`,
      endSubscriptions: (key) => this.#subscriptions.end(key),
      incoming: new CommittedWork(type.host, this.#outcomes, this.#followsOutage),
      load: async <T>(
        keys: Iterable<string>,
        call: SessionCallContext | undefined,
        decide: () => T,
      ) => {
        const wanted = Array.from(keys, recordRow);
        await type.host.barrier();
        signal.throwIfAborted();
        for (const row of wanted) term.read(row); // Reading caches the row.
        const earlier = call && this.#storedResult(call);
        return earlier === undefined ? decide() : decode(earlier) as T;
      },
      query: (kind, call, read) =>
        this.#query(kind, call, () => {
          signal.throwIfAborted();
          return read();
        }),
      get: (key) => rows.get(key),
      scan: (prefix, after) => rows.scan(prefix, after),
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

  /** Returns the engine's rows as they are stored, without bundling. */
  #storedRows(signal: AbortSignal): ShardRows {
    const term = this.#term;
    return {
      get(key) {
        const value = term.peek(recordRow(key));
        return value && viewRecord(value).state;
      },
      scan: (prefix, after) =>
        term.scan({ after: recordRow(after), before: `${rowPrefix(prefix)}\u{10ffff}` })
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

  /** Appends an engine's writes as one change, with the result of the call that has made them. */
  #write(writes: Iterable<RowWrite>, call: CallResult | undefined): void {
    const time = this.#type.host.wallTime();
    const rows: Row[] = [];
    const notifications: (() => void)[] = [];
    for (const { key, value, events } of writes) {
      if (events !== undefined) notifications.push(this.#addWithEvents(key, value, events, rows));
      else if (value === undefined) rows.push({ key: recordRow(key), value: undefined, due: 0 });
      else rows.push(this.#rowOf(key, value, undefined));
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
    const { read, lostEventFloor } = this.#term;
    const stored = this.#term.recordOf(key)?.events;
    if (state === undefined) {
      deleteSession(key, stored, read, rows);
      return () => this.#subscriptions.end(key);
    }
    const range = appendEvents(key, stored, events, retention, read, rows, lostEventFloor);
    const { last } = range;
    rows.push(this.#rowOf(key, state, range));
    return () => this.#subscriptions.publish(key, last, events);
  }

  #rowOf(key: string, state: Uint8Array, events: EventRange | undefined): Row {
    return this.#type.write(key, { stateVersion: 1, state, usedAt: 0, timers: [], events });
  }
}
