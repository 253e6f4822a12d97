/**
 * The runs of one shard, as rows. The changes of one turn of the event loop are appended together.
 *
 * | row                        | value                                                   |
 * |----------------------------|---------------------------------------------------------|
 * | `meta`                     | the format and the counts                               |
 * | `run/<id>`                 | a `RunRecord`                                           |
 * | `step/<number>.<index>`    | a `StepRecord`                                          |
 * | `commit/<number>.<index>.` | the result that a transaction step has committed        |
 * | `signal/<number>`          | the value of a signal in an inbox                       |
 * | `early/<id>`               | signals without a run, with an index under `unclaimed/` |
 * | `status/<id>`              | the status that a body has set                          |
 * | `events/<id>`              | nothing; a run's subscribers follow its events          |
 * | `reply/<ticket>`           | a `Reply`, with an index under `replies/`               |
 * | `queue/<name>`             | a `WatchedQueue`                                        |
 * | `staged/<transaction>`     | committed messages that are about to be applied         |
 * | `from/<sender>`            | the last batch of an outbox                             |
 * | `<state>/<time><number>`   | a run's id. The `waiting` ones are the timers           |
 * | `trash/<number>`           | the first step of a run that is still to delete         |
 *
 * Each run, signal and index entry takes a `<number>` from one counter. The rows `<state>/...` are the
 * _index_ of that state. Small steps and the entries under `running/` and `completed/` are stored in
 * bundles (layouts.ts).
 *
 * A change takes three steps. It is _buffered_ in the table, _flushed_ to the log (`appended`), and
 * _committed_ on all copies (`committed`). The flush comes in the next turn of the event loop, or
 * at once if the buffer is large, but never inside `atomically`.
 */
import {
  type Host,
  microtasksEnded,
  type RunState,
  type SessionCallContext,
} from "../../../../core/mod.ts";
import { mergeSentFields, type SentFields } from "../../../shared/fields/sent_fields.ts";
import { checkFormat, formatVersions } from "../../../shared/storage/formats.ts";
import type { CallResult, EngineShard } from "../../shards/engines/engine.ts";
import { ordered, Table } from "../../shards/engines/table.ts";
import {
  type InboxEntry,
  isFinished,
  isRollingBack,
  type Progress,
  type RunRecord,
  runStates,
  type StepRecord,
} from "./records.ts";
import { type EarlyRow, EarlySignals } from "./early_signals.ts";
import { commitKeyOf, defaultShards, rowGroupOf } from "./shard_keys.ts";
import { layouts } from "./layouts.ts";
import type { RunBatch } from "../../shared/run_messages.ts";
import { Replies } from "./replies.ts";
import { RunPrefetcher, timeOfEntry } from "./run_prefetcher.ts";
import type { StoredValue } from "./sent_values.ts";
import { WriteBacklog } from "./write_backlog.ts";

/** Changes are appended early when they reach this size, so that they fit in a log entry. */
const earlyFlushBytes = 512 * 1024;
/** The most that an error or a failed attempt takes. */
const errorBytes = 25_000;
/** The number of steps that are deleted at a time. */
const trashSteps = 50;
/** Upper estimates of the parts of a run's row, in bytes. */
const bytesPer = { idCharacter: 12, inboxEntry: 100, signalKey: 40 } as const;
/** The wake time of a run that waits without a deadline. */
const noDeadline = Number.MAX_SAFE_INTEGER;

/** The row `meta`. */
export interface Meta {
  readonly format: number;
  /** The workflow's number of shards, unless that is the default. */
  readonly shards?: number;
  /** The last number that a run, signal or index entry got. No two shards use the same. */
  number: number;
  /** The time of the last entry in the index of blocked runs. */
  blockedAt: number;
  readonly counts: Record<RunState, number>;
  /** The unfinished runs by version. */
  readonly versions: Record<string, number>;
  /** True from the start of a primary's graceful stop until the next primary takes over. */
  isStopping?: true | undefined;
  /** When a primary last took over after a crash. */
  crashedAt?: number | undefined;
  /** The versions of unfinished runs that the latest primary does not host. */
  missingVersions?: readonly number[] | undefined;
  /** True once a transaction has sent a message to the shard. */
  hasStaged?: true | undefined;
  /** True once a session's outbox has delivered a message to the shard. */
  hasSenders?: true | undefined;
  /** True once the shard has a row under `queue/`. */
  hasQueues?: true | undefined;
  /** True once the shard has kept the seed of an undone run. */
  hasUndoneSeeds?: true | undefined;
  /** True once a committed signal has come before its run. */
  hasEarlySignals?: true | undefined;
  /**
   * True until all waiting runs have been checked for jobs and children that a restore has lost.
   */
  mustSweep?: true | undefined;
  /** The shard's id that a restore changes, as the latest primary has seen it. */
  history?: string | undefined;
  /** For each child workflow, an id that changes when it or this shard is restored. */
  childEpochs?: readonly (readonly [workflow: string, epoch: string])[] | undefined;
}

/** The messages of a transaction. */
export interface StagedBatch extends RunBatch {
  /** Orders it after the transactions that had committed when it was staged. */
  readonly number: number;
}

/** A queue whose jobs report to a shard. */
export interface WatchedQueue {
  /** An id that changes when the queue or this shard is restored. */
  readonly epoch: string;
  /** The histories of both shards in that epoch, once the queue has answered. */
  readonly history?: string | undefined;
}

/** Returns the row `meta` of a shard without runs. */
export function newMeta(shard: number, shards: number): Meta {
  // Version 1 implies the default number of shards.
  const layout = shards === defaultShards
    ? { format: 1 }
    : { format: formatVersions["workflow runs"], shards };
  return {
    ...layout,
    number: shard,
    blockedAt: 0,
    counts: noCounts(),
    versions: {},
  };
}

/**
 * The rows of one shard's runs. A read throws if the disk is damaged, and a write never throws. So
 * read all that you need before you change anything.
 */
export class RunStore {
  readonly meta: Meta;
  readonly replies: Replies;
  readonly prefetcher: RunPrefetcher;
  readonly #host: Host;
  readonly #shard: EngineShard;
  readonly #shardCount: number;
  readonly #prefix: string;
  readonly #backlog: WriteBacklog;
  readonly #table: Table;
  readonly #early: EarlySignals;
  /** The scheduled flush of the buffered changes. */
  #flushing: Promise<void> | undefined;
  /** The turn of the event loop that `#flushing` waits for, until it has come. */
  #barrier: Promise<void> | undefined;
  #isInAtomicChange = false;
  /** True if the buffered writes delete a row with events. No later write may share their flush. */
  #mustFlush = false;

  constructor(host: Host, shard: EngineShard, shardCount: number) {
    this.#host = host;
    this.#shard = shard;
    this.#shardCount = shardCount;
    this.#prefix = rowGroupOf(shard.number, shardCount);
    this.#backlog = new WriteBacklog(host, shard);
    this.#table = new Table(this.#backlog, this.#prefix, layouts);
    const time = () => this.time;
    this.replies = new Replies(this.#table, time, () => this.#scheduleFlush());
    this.prefetcher = new RunPrefetcher(this.#table);
    this.#early = new EarlySignals(this.#table);
    this.meta = this.#table.get<Meta>("meta") ??
      { ...newMeta(shard.number, shardCount), history: shard.history };
    checkFormat("workflow runs", `shard ${shard.number}`, this.meta.format);
  }

  /** The wall-clock time, in whole milliseconds. */
  get time(): number {
    return Math.floor(this.#host.wallTime());
  }

  /** The error with which the shard refuses changes, while it does. */
  get refusal(): unknown {
    return this.#backlog.refusal;
  }

  run(id: string): RunRecord | undefined {
    return this.#table.get(`run/${id}`);
  }

  step({ number }: Pick<RunRecord, "number">, index: number): StepRecord | undefined {
    return this.#table.get(`step/${number}.${index}`);
  }

  *steps(run: Pick<RunRecord, "number">, from = 0): Generator<StepRecord> {
    for (let index = from;; index++) {
      const step = this.step(run, index);
      if (step === undefined) return;
      yield step;
    }
  }

  /** Returns the key of a transaction step's session. Calls to it reach this shard. */
  commitKey({ number }: Pick<RunRecord, "number">, index: number): string {
    return commitKeyOf(this.#shard.number, this.#shardCount, number, index);
  }

  /**
   * Returns the first run of a state, and when it entered that state or will wake. Runs that wait
   * without a deadline are left out.
   */
  first(state: RunState): { readonly id: string; readonly at: number } | undefined {
    const entry = this.#table.first<string>(`${state}/`);
    if (entry === undefined) return undefined;
    const [key, id] = entry;
    const at = timeOfEntry(key);
    return at === noDeadline ? undefined : { id, at };
  }

  /** Returns the positions and ids of a state's runs. */
  list(state: RunState, after: string, limit: number): [position: string, id: string][] {
    return this.#table.scan<string>(`${state}/`, `${state}/${after}`, limit)
      .map(([key, id]) => [key.slice(state.length + 1), id]);
  }

  /** Shard 2 of 12 gives out 14, 26, 38 and so on, so no two shards share a number. */
  nextNumber(): number {
    this.#table.set("meta", this.meta);
    this.meta.number += this.#shardCount;
    return this.meta.number;
  }

  saveMeta(change: Partial<Meta>): void {
    this.#table.set("meta", Object.assign(this.meta, change));
    this.#scheduleFlush();
  }

  /** Stores a run in a state, and moves its index entry there. */
  move(run: RunRecord, state: RunState, fields: Partial<RunRecord> = {}): void {
    const { meta, time } = this;
    if (run.entry !== undefined) this.#unlist(run);
    run.state = state;
    run.changedAt = time;
    run.wakesAt = undefined;
    run.reason = undefined;
    Object.assign(run, fields);
    let at = state === "waiting" ? run.wakesAt ?? noDeadline : time;
    // Blocked runs are tried in turn, so one that is blocked again must come last on any clock.
    if (state === "blocked") {
      meta.blockedAt = Math.max(meta.blockedAt, time);
      at = meta.blockedAt;
    }
    run.entry = `${state}/${ordered(at)}${ordered(this.nextNumber())}`;
    this.#table.insert(run.entry, run.id);
    this.#count(run, 1);
    this.save(run);
  }

  save(run: RunRecord): void {
    const { id, input, ending, inbox, signalKeys, inputFields = "", signalFields = [] } = run;
    const fieldBytes = signalFields.reduce((sum, [, it]) => sum + it.length, inputFields.length);
    const bytes = bytesPer.idCharacter * id.length + input.length + fieldBytes +
      (ending ? sizeOf(ending) : 0) + bytesPer.inboxEntry * (inbox?.length ?? 0) +
      bytesPer.signalKey * (signalKeys?.length ?? 0);
    this.#table.set(`run/${id}`, run, bytes);
    this.#scheduleFlush();
  }

  /** Stores the step that follows a run's last one. */
  addStep({ number }: RunRecord, step: StepRecord): void {
    this.#table.create(`step/${number}.${step.index}`, step, stepBytes(step));
    this.#scheduleFlush();
  }

  saveStep({ number }: RunRecord, step: StepRecord): void {
    this.#table.set(`step/${number}.${step.index}`, step, stepBytes(step));
    this.#scheduleFlush();
  }

  addSignal(
    run: RunRecord,
    name: string,
    { bytes, fields, isUnparsed }: StoredValue,
    { ticket, at = this.time }: { readonly ticket?: string | undefined; readonly at?: number },
  ): void {
    const row = this.#addSignalValue(bytes);
    addToInbox(run, { name, row, at, ticket, isUnparsed }, fields);
    this.save(run);
  }

  /** Returns the signals that wait for a run. */
  earlySignals(id: string): EarlyRow | undefined {
    return this.meta.hasEarlySignals && this.#early.get(id);
  }

  /** Keeps a signal until its run starts. */
  addEarlySignal(id: string, name: string, { bytes, fields }: StoredValue, at: number): void {
    this.#early.add(id, { name, row: this.#addSignalValue(bytes), at, fields }, this.time);
    this.saveMeta({ hasEarlySignals: true });
  }

  /** Gives a new run the signals that have waited for it. Its `move` must follow at once. */
  claimEarlySignals(run: RunRecord): void {
    const early = this.earlySignals(run.id);
    if (early === undefined) return;
    const intact = early.signals.filter((it) => this.#table.get(`signal/${it.row}`) !== undefined);
    this.#early.remove(early);
    for (const { name, row, at, fields } of intact) {
      addToInbox(run, { name, row, at, isUnparsed: true }, fields);
    }
  }

  /** Returns the early signals that expire first. */
  oldestEarlySignals(): EarlyRow | undefined {
    return this.meta.hasEarlySignals && this.#early.oldest();
  }

  deleteEarlySignals(early: EarlyRow): void {
    for (const { row } of early.signals) this.#table.set(`signal/${row}`, undefined);
    this.#early.remove(early);
    this.#scheduleFlush();
  }

  /** Returns the value of a signal in an inbox. */
  signal(run: RunRecord, { name, row, isUnparsed }: InboxEntry): StoredValue {
    const bytes = this.#table.get<Uint8Array>(`signal/${row}`)!;
    return { bytes, fields: signalFieldsOf(run, name), isUnparsed };
  }

  removeSignal(run: RunRecord, entry: InboxEntry): void {
    const { name, row, ticket } = entry;
    if (ticket !== undefined) this.replies.update(ticket, { receivedBy: run.number });
    this.#table.set(`signal/${row}`, undefined);
    run.inbox!.splice(run.inbox!.indexOf(entry), 1);
    if (!run.inbox!.some((it) => it.name === name)) setSignalFields(run, name, undefined);
    this.save(run);
  }

  status({ id, hasEvents }: RunRecord): Uint8Array | undefined {
    return hasEvents && this.#table.get(`status/${id}`);
  }

  /** Stores a run's status. The caller must add the status event next. */
  saveStatus({ id }: RunRecord, status: Uint8Array): void {
    this.#table.set(`status/${id}`, status, status.length);
  }

  addEvents(run: RunRecord, events: readonly Uint8Array[]): void {
    this.#table.setWithEvents(`events/${run.id}`, true, events);
    if (run.hasEvents) return this.#scheduleFlush();
    run.hasEvents = true;
    this.save(run);
  }

  /** Returns the key of the row that a run's subscribers follow. */
  eventsKey(id: string): string {
    return `${this.#prefix}/events/${id}`;
  }

  watchedQueues(): Map<string, WatchedQueue> {
    const rows = this.meta.hasQueues ? this.#table.stored<WatchedQueue>("queue/") : [];
    return new Map(Array.from(rows, ([key, queue]) => [key.slice("queue/".length), queue]));
  }

  saveWatchedQueue(name: string, queue: WatchedQueue): void {
    this.#table.set(`queue/${name}`, queue);
    this.saveMeta({ hasQueues: true });
  }

  /** Returns the whole keys of the rows in which transactions have committed messages, oldest first. */
  stagedKeys(): string[] {
    const rows = [...this.#table.stored<StagedBatch>("staged/")];
    rows.sort(([, a], [, b]) => a.number - b.number);
    return rows.map(([key]) => `${this.#prefix}/${key}`);
  }

  staged(key: string): RunBatch | undefined {
    return this.#table.get(key.slice(this.#prefix.length + 1));
  }

  deleteStaged(key: string): void {
    this.#table.set(key.slice(this.#prefix.length + 1), undefined);
    this.#scheduleFlush();
  }

  /** Returns the number of an outbox's last batch. */
  deliveredBy(sender: string): number {
    return this.#table.get(`from/${sender}`) ?? 0;
  }

  saveDelivered(sender: string, sequence: number): void {
    this.#table.set(`from/${sender}`, sequence);
    this.saveMeta({ hasSenders: true });
  }

  /** Queues a run's steps for deletion. The caller must `move` or delete the run next. */
  discardSteps({ number }: RunRecord): void {
    this.#table.insert(`trash/${ordered(number)}`, [number, 0]);
  }

  delete(run: RunRecord): void {
    if (isRollingBack(run) && run.parent === undefined) {
      this.replies.keepUndoneSeed(run.id, run.seed);
      this.saveMeta({ hasUndoneSeeds: true });
    }
    this.discardSteps(run);
    this.#unlist(run);
    for (const { row } of run.inbox ?? []) this.#table.set(`signal/${row}`, undefined);
    this.#table.set(`run/${run.id}`, undefined);
    if (run.hasEvents) {
      this.#table.set(`status/${run.id}`, undefined);
      this.#table.setWithEvents(`events/${run.id}`, undefined, []);
      this.#mustFlush = true;
    }
    this.#scheduleFlush();
  }

  /** Deletes some discarded steps. Returns false if there are none. */
  emptyTrash(): boolean {
    const entry = this.#table.first<[run: number, firstStep: number]>("trash/");
    if (entry === undefined) return false;
    const [key, [number, from]] = entry;
    const steps = [...this.steps({ number }, from).take(trashSteps)];
    for (const { index, kind } of steps) {
      this.#table.set(`step/${number}.${index}`, undefined);
      if (kind !== "transaction") continue;
      this.#table.set(this.commitKey({ number }, index).slice(this.#prefix.length + 1), undefined);
    }
    this.#table.remove(key);
    // More steps may follow, so the entry returns with the next index.
    if (steps.length === trashSteps) this.#table.insert(key, [number, from + trashSteps]);
    this.#scheduleFlush();
    return true;
  }

  /**
   * Stores the changes of `change` in one log entry.
   * @param context a call that must not run twice. The entry is then flushed at once, with the
   * result for its retries.
   */
  atomically<T>(change: () => T, context?: SessionCallContext): T {
    let result: T;
    const wasAtomic = this.#isInAtomicChange;
    this.#isInAtomicChange = true;
    try {
      result = change();
    } finally {
      this.#isInAtomicChange = wasAtomic;
    }
    if (context === undefined) this.#scheduleFlush();
    else this.#flush({ context, result });
    return result;
  }

  /**
   * Resolves in a later turn of the event loop, just before the flush. So the next changes join it.
   */
  beforeFlush(): Promise<void> {
    this.#flushSoon();
    return this.#barrier ?? this.#host.barrier();
  }

  /** Settles when the log has all changes so far. */
  async appended(): Promise<void> {
    await (this.#flushing ?? this.#backlog.written);
  }

  /** Resolves when all changes so far are on the disks of all copies. */
  async committed(): Promise<void> {
    await this.appended();
    await this.#shard.committed();
  }

  /** Stores a signal's value, and returns the number of its row. */
  #addSignalValue(bytes: Uint8Array): number {
    const row = this.nextNumber();
    this.#table.set(`signal/${row}`, bytes, bytes.length);
    return row;
  }

  /** Removes a run from the index and the counts of its present state. */
  #unlist(run: RunRecord): void {
    this.#table.remove(run.entry!);
    this.#count(run, -1);
  }

  /** Adds 1 or -1 to the count of a run's state, and to that of its version if it is unfinished. */
  #count(run: RunRecord, change: number): void {
    const { counts, versions } = this.meta;
    this.#table.set("meta", this.meta);
    counts[run.state] += change;
    if (isFinished(run)) return;
    versions[run.version] = (versions[run.version] ?? 0) + change;
    if (versions[run.version] === 0) delete versions[run.version];
  }

  /** Follows a change. It also flushes at once if that is due and splits no atomic change. */
  #scheduleFlush(): void {
    const isDue = this.#mustFlush || this.#table.bufferedBytes >= earlyFlushBytes;
    if (isDue && !this.#isInAtomicChange) this.#flush();
    this.#flushSoon();
  }

  /** Schedules a flush, unless one is scheduled. */
  #flushSoon(): void {
    if (this.#flushing !== undefined) return;
    this.#flushing = this.#flushInNextTurn();
    this.#flushing.catch(() => {});
  }

  async #flushInNextTurn(): Promise<void> {
    this.#barrier = this.#host.barrier();
    await this.#barrier;
    this.#barrier = undefined;
    // The callers of `beforeFlush` resume after this function, and their changes join the flush.
    await microtasksEnded();
    this.#flushing = undefined;
    this.#flush();
    await this.#backlog.written;
  }

  #flush(call?: CallResult): void {
    this.#mustFlush = false;
    if (call !== undefined || this.#table.bufferedBytes > 0) this.#table.flush(call);
  }
}

function addToInbox(run: RunRecord, entry: InboxEntry, fields: SentFields | undefined): void {
  const { name } = entry;
  run.inbox ??= [];
  run.inbox.push(entry);
  setSignalFields(run, name, mergeSentFields(signalFieldsOf(run, name), fields));
}

function signalFieldsOf({ signalFields }: RunRecord, name: string): SentFields | undefined {
  const entry = signalFields?.find(([other]) => other === name);
  if (entry === undefined) return undefined;
  const [, fields] = entry;
  return fields;
}

function setSignalFields(run: RunRecord, name: string, fields: SentFields | undefined): void {
  const all = run.signalFields?.filter(([other]) => other !== name) ?? [];
  if (fields !== undefined) all.push([name, fields]);
  run.signalFields = all.length === 0 ? undefined : all;
}

/** Returns an upper estimate of a step's values and errors, in bytes. */
export function stepBytes(step: StepRecord): number {
  const { undo, reply } = step;
  return sizeOf(step) + (undo ? sizeOf(undo) : 0) + (reply ? sizeOf(reply) : 0);
}

function sizeOf({ value, error, failures }: Partial<Progress>): number {
  return (value?.length ?? 0) + (error ? errorBytes : 0) + (failures ? errorBytes : 0);
}

/** Returns the counts of a shard without runs. */
export function noCounts(): Record<RunState, number> {
  return Object.fromEntries(runStates.map((it) => [it, 0])) as Record<RunState, number>;
}
