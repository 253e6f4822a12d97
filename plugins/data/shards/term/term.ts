/**
 * This node's term as a shard's primary: the changes that are appended to the log but not yet
 * committed, as an overlay on the committed copy. All of it is dropped when the term ends.
 *
 * Reads see uncommitted changes, so the next call need not wait for a commit. In return, no result
 * may leave the node until everything that it could have seen is committed. `answer` and `fail`
 * wait for that, and so does `untilCommitted`.
 *
 * A change is `append`ed to the log and the overlay. Once it is committed, `apply` moves it from
 * the overlay to the copy and tells the term's _parts_, such as the outbox and the indexes. A
 * change may carry a receipt.
 *
 * What a term may do:
 * - `isOpen`: it has not ended, and is not about to move. The other two need this.
 * - `isActive`: timers fire and messages are delivered. No restore, repair or pause is in the way.
 * - `isDraining`: a resharding has closed the shard to new calls, but messages are still delivered.
 */
import { ChurnMap } from "@mycnet/protocols/churn-map";
import {
  type Change,
  type Receipt,
  receiptLimits,
  recordRow,
  type Row,
  type SessionRecord,
  viewRecord,
} from "@mycnet/protocols/sessions";
import {
  CallError,
  codeOf,
  copyOf,
  type Deadlines,
  type ErrorCode,
  type Host,
  notOwner,
  type SessionCall,
  type ShardPrimary,
  textOf,
} from "../../../../core/mod.ts";
import { yieldToEventLoop } from "../../../shared/network/input_budget.ts";
import type { ShardLayout } from "../../../shared/shards/layout.ts";
import { followsLoss } from "../../../shared/shards/lineage.ts";
import { deletionOf, type LiveRow, overlay, type RowRange, sortedKeys } from "../rows/row_order.ts";
import {
  ChangeBatch,
  encodeBulk,
  encodeReceipts,
  encodeWithDifferences,
  entryBytesOf,
  isBulkEntry,
  type PendingChange,
  type PrimaryTerm,
  readRepairState,
  type ShardCopy,
  WriteHooks,
} from "../store/mod.ts";
import { GrowthLimit } from "./growth_limit.ts";
import { KeyLocks } from "./key_locks.ts";
import { readRestoreState, restoreRow, type RestoreState } from "./restore_state.ts";
import { RunningHandlers } from "./running_handlers.ts";
import { deletionLimits, readStep } from "./scan.ts";
import type { ShardType } from "./shard_type.ts";
import type { Cause, TermPart } from "./term_part.ts";

/** The time that an answer gets to reach its caller before the deadline, in ms. */
const answerMs = 100;
/** The most memory that the uncommitted rows of a shard may take, in bytes. */
const maxPendingBytes = 16 * 1024 * 1024;
/** Above this many uncommitted bytes, background work leaves the rest of the log to calls. */
const busyLogBytes = 2 * 1024 * 1024;
/** Calls may keep the log busy, so such work waits for at most this many commits. */
const maxLogWaits = 128;

/** The errors with which a shard has refused an append. */
const refusalErrors = new WeakSet<object>();

/** The primary's view of a shard. */
export class Term implements PrimaryTerm {
  readonly primary: ShardPrimary;
  readonly copy: ShardCopy;
  /** Set if resharding has made this shard. */
  readonly layout: ShardLayout | undefined;
  readonly locks: KeyLocks;
  readonly growth: GrowthLimit;
  readonly deadlines: Deadlines;
  readonly handlers: RunningHandlers;
  /** False once the shard is about to move or the term has ended. No handler starts then. */
  isOpen = true;
  /** The size of the uncommitted rows and results, in bytes. */
  pendingBytes = 0;
  /** How far a restore or a resharding has closed the shard. Change it with `setRestore`. */
  restore: RestoreState;
  /** True after the shard has lost data, until its rows are consistent. Nothing is served then. */
  needsRepair: boolean;
  /** A number above all events that the last repaired loss may have included, or 0. */
  repairedEventFloor: number;
  /** Run on each change before it is appended, and may add rows to it. */
  readonly hooks: WriteHooks<Cause> = new WriteHooks();
  /** True if changes are recorded in a history, which needs their causes. */
  keepsHistory = false;
  readonly #typeName: string;
  readonly #host: Host;
  readonly #parts: TermPart[] = [];
  /**
   * The parts that have a `committed` hook. They are listed apart, since each change calls them.
   */
  readonly #commitListeners: TermPart[] = [];
  /** The uncommitted changes, by the number of their log entry. */
  readonly #pendingChanges = new ChurnMap<number, readonly PendingChange[]>();
  /** The latest uncommitted write of each row. */
  readonly #pendingRows = new ChurnMap<string, Row>();
  /** The uncommitted results, by call number. Several clients may use the same number. */
  readonly #pendingReceipts = new ChurnMap<number, Receipt[]>();
  /** The changes that will share the log's next entry. */
  #batch: ChangeBatch | undefined;

  constructor(
    type: ShardType,
    primary: ShardPrimary,
    copy: ShardCopy,
    deadlines: Deadlines,
    layout?: ShardLayout,
  ) {
    this.layout = layout;
    this.#typeName = type.name;
    this.#host = type.host;
    this.primary = primary;
    this.copy = copy;
    this.deadlines = deadlines;
    this.restore = readRestoreState(this.read, layout);
    const repair = followsLoss(primary.lineage) ? readRepairState(this.read) : undefined;
    const isRepaired = repair?.isDone && repair.lineage === primary.lineage;
    this.needsRepair = followsLoss(primary.lineage) && !isRepaired;
    this.repairedEventFloor = repair?.eventFloor ?? 0;
    this.growth = new GrowthLimit(type.name, primary, () => this.keepsHistory);
    this.locks = new KeyLocks(type.name);
    this.handlers = new RunningHandlers(type.host, deadlines);
    primary.signal.addEventListener("abort", () => this.close(), { once: true });
  }

  get parts(): readonly TermPart[] {
    return this.#parts;
  }

  /** Adds a part for the rest of the term. Call it before the term's first `resume`. */
  add<Part extends TermPart>(part: Part): Part {
    this.#parts.push(part);
    if (part.committed !== undefined) this.#commitListeners.push(part);
    return part;
  }

  /** See {@linkcode TermPart.resume}. */
  resume(): void {
    for (const part of this.#parts) part.resume?.();
  }

  /** Applies a committed entry to the copy, and tells the parts of its changes. */
  apply(entry: Uint8Array, sequence: number): void {
    // The parts are not told of a restore's rows, since they rescan the shard when it opens.
    if (isBulkEntry(entry)) return this.copy.applyBulk(entry, sequence);
    // An entry that this term has not appended must be decoded.
    const changes: readonly PendingChange[] = this.take(sequence) ??
      [this.copy.decode(entry, sequence)];
    this.copy.applyAll(changes, sequence);
    for (const { rows, onCommit } of changes) {
      for (const part of this.#commitListeners) part.committed!(rows);
      onCommit?.();
    }
  }

  /** Takes no more work, and gives up the running handlers. */
  close(): void {
    this.isOpen = false;
    this.handlers.close(() => this.notOwner(true));
  }

  /** Returns the latest value of a row, committed or not. */
  readonly read = (key: string): Uint8Array | undefined => {
    const pending = this.#pendingRows.get(key);
    return pending === undefined ? this.copy.get(key) : pending.value;
  };

  /** Like `read`, but does not cache the row. */
  peek(key: string): Uint8Array | undefined {
    const pending = this.#pendingRows.get(key);
    return pending === undefined ? this.copy.peek(key) : pending.value;
  }

  /** Returns a promise if a change must wait: for its session to be read, or for room. */
  prefetch(key: string): Promise<void> | undefined {
    const row = recordRow(key);
    const read = () => this.#pendingRows.has(row) ? undefined : this.copy.prefetch(row);
    return this.copy.untilRoom(row)?.then(read) ?? read();
  }

  /** Like `ShardCopy.scan`, but includes uncommitted writes. */
  scan(range: RowRange): Generator<LiveRow> {
    const writes = this.#pendingRowsIn(range);
    return overlay(this.copy.scan(range), writes);
  }

  /** True if a range has no row, committed or not. */
  isEmpty(range: RowRange): boolean {
    return !this.scan(range).some(() => true);
  }

  /** Like `scan`, from the end of the range. */
  scanBackward(range: RowRange): Generator<LiveRow> {
    const writes = this.#pendingRowsIn(range).reverse();
    return overlay(this.copy.scanBackward(range), writes, true);
  }

  #pendingRowsIn(range: RowRange): Row[] {
    return sortedKeys(this.#pendingRows.keys(), range).map((it) => this.#pendingRows.get(it)!);
  }

  /** The keys of the rows that have an uncommitted change. */
  get uncommittedKeys(): string[] {
    return [...this.#pendingRows.keys()];
  }

  /**
   * True while a resharding waits for the shard's handlers and messages. Its rows are still whole.
   */
  get isDraining(): boolean {
    const { phase, resharding } = this.restore;
    return this.isOpen && phase === "closed" && resharding !== undefined;
  }

  /** True if messages may be delivered. */
  get deliversMessages(): boolean {
    return this.isActive || this.isDraining;
  }

  /** True if timers may fire. */
  get isActive(): boolean {
    return this.isOpen && !this.needsRepair && this.restore.phase === "open" &&
      !this.restore.isPaused;
  }

  /** True if the previous term may have ended in a crash or restart, and not in a handover. */
  get mayFollowCrash(): boolean {
    return this.primary.epoch > 1 && !this.primary.previous?.planned;
  }

  /**
   * Events up to this number may have been published and then lost, so new ones must be above it.
   */
  get lostEventFloor(): number {
    // A recovery of the cluster may lose events too. Its revision derives from the clock, and a
    // quarter of it is the `restoreEventFloor` of that moment.
    const recoveredFloor = Math.floor(this.primary.recovery / 4);
    return Math.max(recoveredFloor, this.repairedEventFloor);
  }

  /** Returns the latest record of a session. */
  recordOf(key: string): SessionRecord | undefined {
    const value = this.read(recordRow(key));
    return value && viewRecord(value);
  }

  /** Returns true if a row of some kind has an uncommitted change. */
  hasUncommitted(isOfKind: (row: string) => boolean): boolean {
    for (const row of this.#pendingRows.keys()) if (isOfKind(row)) return true;
    return false;
  }

  /** Returns true if a session has an uncommitted change. */
  isChanging(key: string): boolean {
    return this.#pendingRows.has(recordRow(key));
  }

  /** Like `ReceiptTable.find`, but includes uncommitted results. */
  resultOf(client: string, sequence: number): Uint8Array | "gone" | undefined {
    return this.#pendingReceipts.get(sequence)?.find((it) => it.client === client)?.result ??
      this.copy.receipts.find(client, sequence);
  }

  /**
   * True if a pipelined call may run: it has no predecessor, or the predecessor's result is stored.
   *
   * A stored result is earlier in the log, so no primary can run the predecessor again after this
   * call. Without one, the predecessor's outcome must reach the caller first.
   */
  isInOrder({ client, after }: SessionCall): boolean {
    return after === undefined || this.resultOf(client, after) !== undefined;
  }

  /** Appends a change, which `read` sees from now on. @throws a `CallError` if it was refused. */
  append(given: PendingChange, cause?: Cause): void {
    if (this.restore.phase === "frozen") throw this.refuse(this.notOwner(true));
    const change = this.hooks.run(given, cause);
    const bytes = sizeOf(change);
    this.#checkRoom(change, bytes);
    this.#addToLog(change);
    this.#addToOverlay(change, bytes);
  }

  /** Small changes share an entry, for which the log reserves room. A large one gets its own. */
  #addToLog(change: PendingChange): void {
    const { primary } = this;
    const isBatched = this.#callLog(() => primary.reserve(entryBytesOf(change), this.#takeBatch));
    if (isBatched) {
      this.#batch ??= new ChangeBatch();
      this.#batch.add(change, this.read);
    } else {
      const entry = encodeWithDifferences(change, this.read);
      const sequence = this.#callLog(() => primary.append(copyOf(entry)));
      this.#pendingChanges.set(sequence, [change]);
    }
  }

  #addToOverlay({ rows, receipt }: Change, bytes: number): void {
    for (const row of rows) this.#pendingRows.set(row.key, row);
    this.pendingBytes += bytes;
    if (receipt === undefined) return;
    const others = this.#pendingReceipts.get(receipt.sequence);
    if (others === undefined) this.#pendingReceipts.set(receipt.sequence, [receipt]);
    else others.push(receipt);
  }

  #removeFromOverlay(change: Change): void {
    const { rows, receipt } = change;
    this.pendingBytes -= sizeOf(change);
    for (const row of rows) {
      // A later uncommitted write of the row is another object, and must stay in the overlay.
      const isLatestWrite = this.#pendingRows.get(row.key) === row;
      if (isLatestWrite) this.#pendingRows.delete(row.key);
    }
    if (receipt === undefined) return;
    const receipts = this.#pendingReceipts.get(receipt.sequence)!;
    if (receipts.length === 1) this.#pendingReceipts.delete(receipt.sequence);
    else receipts.shift();
  }

  /** Like `append`, for rows of a restore. `read` may see them only once they are committed. */
  load(rows: readonly Row[], time: number): void {
    // A bulk entry runs no hooks, but a running backup needs its hook to save the old rows.
    if (this.hooks.saveForCut !== undefined) return this.append({ time, rows });
    this.#checkRoom({ time, rows }, 0);
    this.#callLog(() => this.primary.append(encodeBulk(rows)));
  }

  /** Like `load`, for a chunk from `ReceiptTable.save`. */
  loadReceipts(chunk: Uint8Array): void {
    this.#callLog(() => this.primary.append(encodeReceipts(chunk)));
  }

  /** Changes `restore` in one entry with other writes, and tells the parts. */
  setRestore(change: Partial<RestoreState>, rows: readonly Row[] = []): void {
    const before = this.restore;
    const state = { ...before, ...change };
    // A shard that resharding has frozen refuses all other changes, so it is thawed for this one.
    if (before.phase === "frozen") this.restore = { ...before, phase: "closed" };
    try {
      this.write([restoreRow(state), ...rows]);
    } catch (error) {
      this.restore = before;
      throw error;
    }
    this.restore = state;
    this.resume();
  }

  /** Like `append`, for rows that no call has caused. It appends nothing if there are none. */
  write(rows: readonly Row[]): void {
    if (rows.length > 0) this.append({ time: this.#host.wallTime(), rows });
  }

  /** Deletes the first committed rows of a range. Returns false if it has none. */
  deleteSome(range: RowRange): boolean {
    const { rows } = readStep(this.copy, range, deletionLimits);
    this.write(rows.map((it) => deletionOf(it.key)));
    return rows.length > 0;
  }

  /** Waits between two steps of a scan: for their commit, for room, and while calls run. */
  async pause(): Promise<void> {
    await this.untilCommitted();
    await this.copy.untilRoom();
    await yieldToEventLoop(this.#host);
  }

  /** True if background work should append nothing for now. */
  get isLogBusy(): boolean {
    return this.pendingBytes > busyLogBytes;
  }

  /** Calls `append` once the log is not busy. The check and the call are atomic among waiters. */
  async whenLogHasRoom<T>(append: () => T): Promise<T> {
    for (let waits = 0; waits < maxLogWaits && this.isLogBusy; waits++) await this.untilCommitted();
    return append();
  }

  /** Removes and returns the changes of a committed entry, if this term has appended it. */
  take(sequence: number): readonly PendingChange[] | undefined {
    const changes = this.#pendingChanges.get(sequence);
    if (changes === undefined) return undefined;
    this.#pendingChanges.delete(sequence);
    for (const change of changes) this.#removeFromOverlay(change);
    return changes;
  }

  /** Resolves once all changes so far are committed. */
  untilCommitted(): Promise<null> {
    return this.answer(null);
  }

  /** Resolves with a result once everything that it may depend on is committed. */
  answer<T>(result: T): Promise<T> {
    return this.primary.committed().then(() => result, this.#throwCallError);
  }

  /** Returns a promise if a read of committed rows must wait before it is answered. */
  confirmRead(): Promise<void> | undefined {
    return this.primary.confirmed()?.catch(this.#throwCallError);
  }

  /** Marks an error as a _refusal_: the change was valid, but the shard cannot take it for now. */
  refuse(error: CallError): CallError {
    refusalErrors.add(error);
    return error;
  }

  /** True for an error that `refuse` has marked, or with which the log has refused an append. */
  isRefusal(error: unknown): boolean {
    return refusalErrors.has(error as object);
  }

  /** Rejects with an error once everything that it may depend on is committed. */
  fail(error: unknown): Promise<never> {
    // A shard that refuses appends cannot commit either, and the refusal depends on no state.
    if (this.isRefusal(error)) return Promise.reject(error);
    return this.primary.committed().then(() => Promise.reject(error), this.#throwCallError);
  }

  /** Waits for `work`, but fails just before the deadline, so that the caller learns the reason. */
  beforeDeadline<T>(
    work: Promise<T>,
    deadlineMs: number,
    late: (waitMs: number) => CallError,
  ): Promise<T> {
    if (deadlineMs === Infinity) return work;
    // `deadlineMs` is the time that is left. A short deadline gives up only 5% of it for the
    // answer.
    const waitMs = deadlineMs - Math.min(deadlineMs / 20, answerMs);
    return new Promise((resolve, reject) => {
      const deadline = this.deadlines.add(waitMs, () => reject(late(Math.round(waitMs))));
      work.finally(() => deadline.cancel()).then(resolve, reject);
    });
  }

  /** Returns the error that makes the caller retry on the next primary. */
  notOwner(mayHaveRun: boolean): CallError {
    const shard = `shard ${this.primary.shard} of ${this.#typeName}`;
    return notOwner(`this node is no longer the primary of ${shard}`, mayHaveRun);
  }

  /** The log calls this to encode the entry for which `append` has reserved room. */
  readonly #takeBatch = (sequence: number): Uint8Array => {
    const batch = this.#batch!;
    this.#batch = undefined;
    this.#pendingChanges.set(sequence, batch.changes);
    return batch.encode();
  };

  /** Runs an append, and converts the log's errors into those of a call. */
  #callLog<T>(append: () => T): T {
    try {
      return append();
    } catch (error) {
      const failure = this.#callErrorOf(error);
      if (failure.code === "unavailable") refusalErrors.add(failure);
      throw failure;
    }
  }

  readonly #throwCallError = (error: unknown): never => {
    throw this.#callErrorOf(error);
  };

  /** Throws if too much is uncommitted or unwritten, or too many results are kept for retries. */
  #checkRoom({ receipt, time }: Change, bytes: number): void {
    const { copy, pendingBytes } = this;
    // The log has a limit too, but it sees large rows only as differences from their old values.
    if (pendingBytes + bytes > maxPendingBytes) {
      const message =
        `${this.#typeName} has ${pendingBytes} bytes of changes waiting to be replicated`;
      throw new CallError("overloaded", message);
    }
    if (copy.isBacklogged) {
      copy.flushSoon();
      const why = copy.problem ?? "the disk cannot keep up";
      throw new CallError("unavailable", `${this.#typeName} refuses changes: ${why}`);
    }
    if (receipt === undefined || copy.receipts.bytes < receiptLimits.bytes) return;
    copy.receipts.acknowledge(receipt.client, receipt.acknowledged);
    copy.receipts.expire(time);
    if (copy.receipts.bytes < receiptLimits.bytes) return;
    const message = `${this.#typeName} holds ${copy.receipts.bytes} bytes of results for retries`;
    const remedy = "Return smaller results from calls that change state, or use shorter timeouts.";
    throw new CallError("overloaded", message, { remedy });
  }

  #callErrorOf(error: unknown): CallError {
    const code = codeOf(error) as ErrorCode | undefined;
    if (code === "lease_lost") return this.notOwner(true);
    return new CallError(code ?? "internal", textOf(error), { cause: error });
  }
}

function sizeOf({ rows, receipt }: Change): number {
  let bytes = receipt?.result.length ?? 0;
  for (const { value } of rows) bytes += value?.length ?? 0;
  return bytes;
}
