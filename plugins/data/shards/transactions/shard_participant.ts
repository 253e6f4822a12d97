/**
 * A shard's primary as a participant in two-phase commit. branches.ts is the coordinator's side.
 *
 * Until a branch is prepared, it exists only in this term's memory: its locks, and its changes as
 * an overlay on the shard's rows. Preparing replicates both (prepared_store.ts), so that the next
 * primary can restore them. One shard may be the transaction's decider. It skips the prepare: its
 * changes and the decision are one log entry.
 *
 * A branch starts at most once, or a late duplicate of its first call could start it again and read
 * other data. So a branch that has ended without a decision can never commit. To ensure that, the
 * first call leaves a _mark_, an empty call result. The mark is in memory if the call is bound to
 * this term, and otherwise in the log. A call is _bound_ if its header names a term: no other term
 * accepts it, so no other needs its mark.
 *
 * _Recovery_ is the service that finishes the transactions of failed coordinators.
 *
 * Each call's header (wire.ts) has its `number` in the branch, the `previous` call that may have
 * run here (0 for none), and how many have `succeeded`. The branch keeps the same counts. If they
 * differ from the header's, the two sides disagree about what has run, and the branch cannot
 * commit.
 */
import { encode } from "@mycnet/protocols/codec";
import { ReceiptTable, type Row } from "@mycnet/protocols/sessions";
import {
  deciderOf,
  type GlobalXid,
  globalXidOf,
  parseGlobalXid,
  xidTag,
} from "@mycnet/protocols/transactions";
import {
  CallError,
  type Deadline,
  type DecidingParticipant,
  type LiveList,
  peerDown,
  type SessionCallContext,
  type Transactions,
} from "../../../../core/mod.ts";
import type { Outbox } from "../outbox/outbox.ts";
import { messageRowsIn } from "../outbox/outbox_rows.ts";
import { checkLimit } from "../rows/limits.ts";
import { receiptOf } from "../term/receipts.ts";
import type { ShardType } from "../term/shard_type.ts";
import type { Subscriptions } from "../term/subscriptions.ts";
import type { Term } from "../term/term.ts";
import type { Cause } from "../term/term_part.ts";
import { PendingOutcomes } from "./pending_outcomes.ts";
import { type Notice, PreparedStore, type PreparedWork } from "./prepared_store.ts";
import { ReplacedShards } from "./replaced_shards.ts";
import { ShardLocks } from "./shard_locks.ts";
import type { StagedCall, StagedWork, TransactionRunner } from "./staging.ts";
import {
  awaitsDelivery,
  branchLost,
  type CallHeader,
  checkDurable,
  type Control,
  type ControlAnswer,
  decisionRefused,
  lineageOf,
  maxBranches,
  parseHeader,
  participantName,
  termId,
  wrongTerm,
} from "./wire.ts";

/** The maximum size of a transaction's changes to one shard. They must fit in one log entry. */
export const maxBranchBytes = 3 * 1024 * 1024;
/** How long the mark of a branch's first call outlives the transaction's deadline, in ms. */
const markGraceMs = 10_000;
/**
 * A branch outlives its deadline by this long, so that the coordinator reports the timeout, in ms.
 */
const deadlineGraceMs = 50;
const markResult = new Uint8Array();
/** The stored result of a `decide` call, by which its retry learns of the commit. */
const committed = encode(true);

/** The dependencies that shards need to take part in transactions. */
export interface TransactionDependencies {
  readonly transactions: LiveList<Transactions>;
  /** Aborts when the plugin stops. */
  readonly signal: AbortSignal;
}

/** The dependencies of a term's participant. */
export interface ParticipantDependencies extends TransactionDependencies {
  readonly type: ShardType;
  readonly term: Term;
  readonly subscriptions: Subscriptions;
  readonly outbox: Pick<Outbox, "lastRows" | "untilDelivered">;
  readonly counters: { changes: number };
  readonly self: () => { readonly cluster: string };
}

/** An unprepared transaction. */
interface Branch {
  readonly id: string;
  readonly coordinator: string;
  readonly deadline: Deadline;
  /** The monotonic time at which its coordinator gives up. */
  readonly endsAtMs: number;
  /** The uncommitted writes, by row key. The branch's reads see them over the shard's rows. */
  readonly rows: Map<string, Row>;
  /** What to tell subscribers after the commit. */
  readonly notices: Notice[];
  /** An upper bound of the size of its log entry. See `maxBranchBytes`. */
  bytes: number;
  cause?: Cause | undefined;
  /** The number of the latest call. */
  number: number;
  /** The number of calls that have succeeded. */
  succeeded: number;
  /** The result of the latest call, if it has succeeded. */
  result?: { readonly value: unknown } | undefined;
  /** Set while a call runs. It never rejects. */
  running?: Promise<unknown> | undefined;
}

/** The transactions of one term. */
export class ShardParticipant {
  /** Makes reads wait for the keys that prepared work changes. */
  readonly outcomes: PendingOutcomes;
  readonly #dependencies: ParticipantDependencies;
  readonly #name: string;
  readonly #termId: string;
  readonly #locks: ShardLocks;
  readonly #store: PreparedStore;
  /** The lineages of the old shards that a resharding has replaced. */
  readonly #replaced: ReplacedShards;
  readonly #branches = new Map<string, Branch>();
  readonly #prepared = new Map<string, PreparedWork>();
  /** The marks of the branches that are bound to this term. */
  readonly #boundMarks = new ReceiptTable();
  /** The registration with transaction recovery. Shards that never had a transaction have none. */
  #recovery: DisposableStack | undefined;

  /** Locks the keys of prepared work. Call it before the term serves. */
  constructor(dependencies: ParticipantDependencies) {
    this.#dependencies = dependencies;
    const { type, term } = dependencies;
    this.#name = participantName(type.name, term.primary.shard);
    this.outcomes = new PendingOutcomes(term.primary, type.host);
    this.#termId = termId(term.primary);
    this.#locks = new ShardLocks(term.locks, (id, why) => this.#abortUnprepared(id, why));
    this.#store = new PreparedStore(term, type.host);
    this.#replaced = term.add(new ReplacedShards(term, () => this.#recovery !== undefined));
    term.add({
      resume: () => {
        // One shard is enough to answer for the replaced ones.
        if (term.primary.shard === 0 && !this.#replaced.isEmpty) this.#registerForRecovery();
      },
    });
    // Undefined if the shard has never stored anything for transactions, as opposed to empty.
    const found = this.#store.load();
    for (const work of found ?? []) {
      for (const key of work.keys) this.#locks.acquire(work.id, key);
      this.#locks.prepare(work.id);
      this.#addPrepared(work);
      type.host.mark?.("transaction.branchInherited");
    }
    if (found !== undefined) this.#registerForRecovery();
    else if (term.primary.epoch > 1) this.#reportUnusedToRecovery();
    term.primary.signal.addEventListener("abort", () => this.close(), { once: true });
  }

  /** Runs a call of a transaction on its branch. */
  async call(
    runner: TransactionRunner,
    method: string,
    input: unknown,
    context: SessionCallContext,
  ): Promise<unknown> {
    const { term } = this.#dependencies;
    const header = parseHeader(context.sessionCall.transaction);
    this.#checkNotResharded(header);
    // A shard that is about to move lets its branches finish, but holds back new ones.
    if (term.handlers.isMoving && !this.#branches.has(header.id)) {
      await runner.holdForMove?.(method, context);
      this.#checkStillPrimary();
    }

    const branch = this.#branchOf(header, context) ?? this.#begin(header, context);
    // An earlier call still runs if this is its retry, or if the coordinator has given up on it.
    while (branch.running !== undefined) await branch.running;
    this.#checkLive(branch);
    const isRetry = header.number === branch.number;
    if (isRetry && branch.result !== undefined) return await term.answer(branch.result.value);
    if (header.number < branch.number) throw branchLost("this call is a late duplicate");
    this.#checkCalls(branch, header);

    branch.number = header.number;
    branch.result = undefined;
    const result = this.#lockAndRun(runner, branch, method, input, context);
    const ended = () => {
      branch.running = undefined;
    };
    branch.running = result.then(ended, ended);
    const value = await result.catch((error) => term.fail(error));
    return this.#mayAnswerAtOnce(header, context) ? value : await term.answer(value);
  }

  /**
   * An answer normally waits for the log, which proves that this node is still the primary. For a
   * branch that is bound to this term, its commit or abort proves that later. So its call only
   * waits if it depends on an uncommitted write.
   */
  #mayAnswerAtOnce(header: CallHeader, { sessionCall }: SessionCallContext): boolean {
    if (!isBound(header)) return false;
    return !this.#dependencies.term.isChanging(sessionCall.key) && !this.#store.isCreating;
  }

  /**
   * Runs a step of the commit. The verb says what `names` holds:
   * - `prepare`, `commit`, `abort`: nothing. An abort returns false if the branch had lost its
   *   locks.
   * - `decide`: the other participants. This shard commits as the decider.
   * - `forget`: the transactions whose decisions no participant needs any more.
   * - `await`: the outbox rows whose delivery the coordinator waits for.
   */
  control([verb, xid, names = []]: Control, context: SessionCallContext): Promise<ControlAnswer> {
    const { term, outbox } = this.#dependencies;
    if (verb === "await") return outbox.untilDelivered(names, context.deadline()).then(() => true);
    const header = parseHeader(context.sessionCall.transaction);
    const branch = this.#branchOf(header, context);
    const work = this.#prepared.get(header.id);
    if (verb === "decide") return this.#decide(branch, header, xid, names, context);
    if (verb === "forget") {
      const isCallers = (id: string) =>
        this.#store.decisions.get(id)?.coordinator === context.caller.id;
      this.#store.forget(names.filter(isCallers));
      return term.answer(true);
    }
    if (verb === "prepare") {
      if (work === undefined) this.#prepare(branch, header, xid);
      const sent = messageRowsIn(this.#prepared.get(header.id)?.rows ?? []);
      return term.answer(successAnswer(sent, context));
    }
    if (verb === "abort") {
      this.#abortUnprepared(header.id, "its coordinator aborted it");
      this.#finishPrepared(work, "abort");
      const hadLostLocks = (branch ?? work) === undefined && header.previous > 0;
      return term.answer(!hadLostLocks);
    }
    // The verb is "commit".
    if (branch !== undefined) {
      throw new CallError("invalid_argument", `transaction ${header.id} is not prepared`);
    }
    this.#finishPrepared(work, "commit");
    return term.answer(true);
  }

  /** Returns the transactions that are prepared here, and those whose commit this shard holds. */
  transactionIds(): { prepared: string[]; decided: string[] } {
    return { prepared: [...this.#prepared.keys()], decided: [...this.#store.decisions.keys()] };
  }

  /** Returns the changes of all undecided transactions. */
  *staged(): Generator<StagedWork> {
    for (const { id, rows } of this.#branches.values()) {
      yield { id, isPrepared: false, rows: rows.values() };
    }
    for (const { id, rows } of this.#prepared.values()) yield { id, isPrepared: true, rows };
  }

  /** Aborts a transaction, unless it is prepared. Its body runs again. */
  wound(id: string, why: string): void {
    this.#abortUnprepared(id, why);
  }

  /** Lets a repair replace writes of a transaction, if that is still prepared. */
  amend(id: string, change: (rows: readonly Row[]) => Row[]): void {
    const work = this.#prepared.get(id);
    if (work === undefined) return;
    const rows = change(work.rows);
    if (rows.every((row, at) => row === work.rows[at])) return;
    this.#store.replace({ ...work, rows });
    this.#prepared.set(id, { ...work, rows });
  }

  /** See {@linkcode PreparedStore.restoreHeader}. */
  restoreHeader(): void {
    this.#store.restoreHeader();
  }

  /** Aborts the transactions that are not prepared. Their bodies run again. */
  dropUnprepared(why: string): void {
    for (const id of [...this.#branches.keys()]) this.#abortUnprepared(id, why);
  }

  /** Releases all locks, once no handler can start. The next primary restores prepared work. */
  close(): void {
    const moved = () => this.#dependencies.term.notOwner(true);
    this.dropUnprepared("the shard is moving");
    for (const id of this.#prepared.keys()) this.#locks.release(id, moved);
    this.outcomes.close();
    this.#recovery?.dispose();
  }

  #addPrepared(work: PreparedWork): void {
    this.#prepared.set(work.id, work);
    this.outcomes.add(work);
  }

  /** Returns the unprepared branch, if any. @throws if the caller is not its coordinator. */
  #branchOf({ id }: CallHeader, { caller }: SessionCallContext): Branch | undefined {
    const branch = this.#branches.get(id);
    const coordinator = (branch ?? this.#prepared.get(id))?.coordinator;
    if (coordinator === undefined || coordinator === caller.id) return branch;
    const message = `transaction ${id} belongs to "${coordinator}", not to "${caller.id}"`;
    throw new CallError("permission_denied", message);
  }

  /** Starts a branch. @throws if it has started before. */
  #begin(header: CallHeader, context: SessionCallContext): Branch {
    const { type, term } = this.#dependencies;
    const { id, leftMs } = header;
    this.#checkMayBegin(header, context);
    this.#leaveMark(header, context);
    this.#registerForRecovery();
    const branch: Branch = {
      id,
      coordinator: context.caller.id,
      deadline: term.deadlines.add(
        leftMs + deadlineGraceMs,
        () => this.#abortUnprepared(id, "its deadline has passed"),
      ),
      endsAtMs: type.host.now() + leftMs,
      rows: new Map(),
      notices: [],
      bytes: 0,
      number: 0,
      succeeded: 0,
    };
    this.#branches.set(id, branch);
    return branch;
  }

  #checkMayBegin(header: CallHeader, context: SessionCallContext): void {
    const { type, transactions } = this.#dependencies;
    checkDurable(type.definition);
    if (transactions.size === 0) {
      const message = `the host of ${type.name} does not run the transactions plugin`;
      throw new CallError("plugin_missing", message);
    }
    const isFirstCall = header.previous === 0;
    if (isFirstCall && isBound(header) && header.term !== this.#termId) {
      throw wrongTerm(this.#termId);
    }
    const hasMark = this.#hasMark(header, context);
    const hasStartedBefore = !isFirstCall || this.#prepared.has(header.id) || hasMark;
    if (hasStartedBefore) throw branchGone();
    if (this.#branches.size + this.#prepared.size + this.#store.decisions.size >= maxBranches) {
      throw new CallError("overloaded", `${this.#name} has ${maxBranches} transactions already`);
    }
  }

  #hasMark(header: CallHeader, { sessionCall: { client, sequence } }: SessionCallContext): boolean {
    if (isBound(header)) return this.#boundMarks.find(client, sequence) !== undefined;
    return this.#dependencies.term.resultOf(client, sequence) !== undefined;
  }

  #leaveMark(header: CallHeader, { sessionCall }: SessionCallContext): void {
    const { type, term } = this.#dependencies;
    const { client, sequence, acknowledged } = sessionCall;
    const time = type.host.wallTime();
    const expires = time + header.leftMs + markGraceMs;
    const receipt = { client, sequence, acknowledged, expires, result: markResult };
    if (isBound(header)) {
      this.#store.create();
      this.#boundMarks.add(receipt);
      this.#boundMarks.expire(time);
    } else {
      term.append({ time, rows: [], receipt });
    }
  }

  async #lockAndRun(
    runner: TransactionRunner,
    branch: Branch,
    method: string,
    input: unknown,
    context: SessionCallContext,
  ): Promise<unknown> {
    const { term } = this.#dependencies;
    const { key } = context.sessionCall;
    const turn = this.#locks.acquire(branch.id, key);
    if (turn !== undefined) {
      await turn;
      const nowMs = this.#dependencies.type.host.now();
      this.#locks.checkTimeLeft(branch.id, method, key, branch.endsAtMs - nowMs, nowMs);
    }
    // An await would move the handler out of the server's time slice.
    const reading = term.prefetch(key);
    if (reading !== undefined) await reading;
    this.#checkLive(branch);
    return await runner.callInTransaction(method, input, context, {
      id: branch.id,
      cause: branch.cause,
      read: (row) => this.#read(branch, row),
      hasChanged: (row) => branch.rows.has(row),
      checkLive: () => this.#checkLive(branch),
      stage: (call) => this.#stage(branch, call),
    });
  }

  #read({ rows }: Branch, key: string): Uint8Array | undefined {
    return rows.has(key) ? rows.get(key)!.value : this.#dependencies.term.read(key);
  }

  /**
   * Adds the changes of a call that has succeeded to its branch. @throws if that gets too large.
   */
  #stage(branch: Branch, { result, rows, notice, cause }: StagedCall): void {
    const read = (key: string) => this.#read(branch, key);
    let { bytes } = branch;
    for (const row of rows) bytes += sizeOf(row) - sizeOf(branch.rows.get(row.key));
    for (const part of this.#dependencies.term.parts) {
      bytes += part.derivedBytes?.(rows, branch.rows, read) ?? 0;
    }
    if (notice !== undefined) bytes += sizeOfNotice(notice);
    checkLimit(`the transaction's changes to ${this.#name}`, bytes, maxBranchBytes, "bytes");
    branch.bytes = bytes;
    branch.cause = cause ?? branch.cause;
    for (const row of rows) branch.rows.set(row.key, row);
    if (notice !== undefined) branch.notices.push(notice);
    branch.succeeded++;
    branch.result = { value: result };
  }

  /**
   * Refuses a coordinator that still uses the old shards of a resharding. Its branches would not
   * match.
   */
  #checkNotResharded(header: CallHeader): void {
    if (this.#dependencies.term.layout === undefined) return;
    if (lineageOf(header.term ?? this.#termId) === lineageOf(this.#termId)) return;
    throw branchLost("its type was resharded");
  }

  #checkStillPrimary(): void {
    const { term } = this.#dependencies;
    const mayHaveRun = false;
    if (!term.isOpen) throw term.notOwner(mayHaveRun);
  }

  #checkLive(branch: Branch): void {
    if (this.#branches.get(branch.id) !== branch) throw branchLost("it has ended on this shard");
  }

  /** Throws unless the coordinator and this shard agree on which of the branch's calls have run. */
  #checkCalls(branch: Branch, { previous, succeeded }: CallHeader): void {
    if (branch.number >= previous && branch.succeeded === succeeded && !branch.running) return;
    throw branchLost("the outcome of one of its calls is unknown");
  }

  #prepare(branch: Branch | undefined, header: CallHeader, xid: string): void {
    const { id } = header;
    this.#checkNotResharded(header);
    this.#checkXid(xid, id);
    // All the branch's calls were refused before they ran. Recovery will still wait for this shard.
    if (branch === undefined && header.previous === 0) {
      this.#store.create();
      return this.#registerForRecovery();
    }
    if (branch === undefined) throw branchGone();
    this.#checkCalls(branch, header);
    const { coordinator, notices, cause } = branch;
    const keys = this.#locks.keysOf(id);
    const work = { id, xid, coordinator, keys, rows: [...branch.rows.values()], notices, cause };
    this.#store.prepare(work);
    this.#locks.prepare(id);
    this.#addPrepared(work);
    this.#branches.delete(id);
    branch.deadline.cancel();
  }

  /**
   * Commits as the decider. The branch ends even on failure, so that no duplicate can commit it
   * later.
   */
  #decide(
    branch: Branch | undefined,
    header: CallHeader,
    xid: string,
    others: readonly string[],
    context: SessionCallContext,
  ): Promise<ControlAnswer> {
    const { term, outbox } = this.#dependencies;
    try {
      if (branch === undefined) this.#checkDecided(header, others, context);
      else this.#commitAsDecider(branch, header, xid, others, context);
      // A retry no longer knows the branch's messages, so its caller waits for the latest ones.
      const sent = branch === undefined ? outbox.lastRows() : messageRowsIn(branch.rows.values());
      return term.answer(successAnswer(sent, context));
    } catch (error) {
      // Only this term could have committed the branch, so its refusal needs no confirmation.
      if (branch === undefined || !(error instanceof CallError)) return term.fail(error);
      throw error.details === undefined ? decisionRefused(error) : error;
    } finally {
      this.#locks.recordEnd(header.id, this.#dependencies.type.host.now());
      this.#abortUnprepared(header.id, "it has ended");
    }
  }

  #commitAsDecider(
    branch: Branch,
    header: CallHeader,
    xid: string,
    others: readonly string[],
    context: SessionCallContext,
  ): void {
    const { type, counters } = this.#dependencies;
    const { id, coordinator, rows, notices } = branch;
    this.#checkCalls(branch, header);
    if (rows.size === 0 && others.length === 0) return;
    let decision: PreparedWork | undefined;
    if (others.length > 0) {
      this.#checkXid(xid, id);
      decision = { id, xid, coordinator, keys: [], rows: [], notices: [], others };
    }
    const receipt = receiptOf(context, committed, type.host.wallTime());
    const { cause = { kind: "transaction", id } } = branch;
    this.#store.decide([...rows.values()], decision, receipt, () => this.#notify(notices), cause);
    if (rows.size > 0) counters.changes++;
  }

  /** Throws unless an earlier attempt of this call has committed, or there is nothing to commit. */
  #checkDecided(header: CallHeader, others: readonly string[], context: SessionCallContext): void {
    const { client, sequence } = context.sessionCall;
    const result = this.#dependencies.term.resultOf(client, sequence);
    const hasCommitted = result instanceof Uint8Array;
    const hasNothingToCommit = header.previous === 0 && others.length === 0;
    if (hasCommitted || hasNothingToCommit) return;
    // A missing result proves that there was no commit, unless results were lost since.
    const lineage = lineageOf(header.term ?? "");
    const hasAllResults = lineage === lineageOf(this.#termId) || this.#replaced.has(lineage);
    if (result === undefined && hasAllResults) throw branchGone();
    throw new CallError("answer_gone", `${this.#name} no longer knows whether it has committed`);
  }

  /**
   * Answers a shard that asks this decider for an outcome: the other participants if the
   * transaction has committed, or undefined if it still runs or its decision may be lost. The
   * answer counts once the term is confirmed.
   * @param abortsRunning true if the asker cannot wait, so that a running branch is aborted.
   */
  #decisionOf(xid: string, abortsRunning: boolean): readonly string[] | "aborted" | undefined {
    const { id, history } = this.#parseXid(xid)!;
    if (abortsRunning) {
      this.#abortUnprepared(id, "another shard could not wait for its decision any longer");
    }
    const hasLostNoData = deciderOf(history)?.lineage === lineageOf(this.#termId);
    const decision = this.#store.decisions.get(id);
    if (decision !== undefined) return decision.others;
    // Aborts are not stored. If no data was lost, an ended branch without a decision has aborted.
    return hasLostNoData && !this.#branches.has(id) ? "aborted" : undefined;
  }

  /** Returns the fields of an xid, or undefined if it is not one of this participant. */
  #parseXid(xid: string): GlobalXid | undefined {
    return parseGlobalXid(globalXidOf(xid, this.#name) ?? "");
  }

  #checkXid(xid: string, id: string): void {
    const fields = this.#parseXid(xid);
    if (fields?.id === id && fields.cluster === xidTag(this.#dependencies.self().cluster)) return;
    throw new CallError("invalid_argument", `"${xid}" is not an xid of ${this.#name}`);
  }

  #notify(notices: readonly Notice[]): void {
    const { subscriptions } = this.#dependencies;
    for (const { key, lastEvent, events, deleted } of notices) {
      subscriptions.publish(key, lastEvent, events);
      if (deleted) subscriptions.end(key);
    }
  }

  /** Commits or aborts prepared work, and releases its locks. */
  #finishPrepared(work: PreparedWork | undefined, outcome: "commit" | "abort"): void {
    if (work === undefined) return;
    const { counters } = this.#dependencies;
    this.#dependencies.type.host.mark?.("transaction.branchEnding");
    if (outcome === "commit") this.#store.commit(work, () => this.#notify(work.notices));
    else this.#store.abort(work.id);
    if (outcome === "commit" && work.rows.length > 0) counters.changes++;
    this.#prepared.delete(work.id);
    this.outcomes.release(work);
    this.#locks.recordEnd(work.id, this.#dependencies.type.host.now());
    this.#locks.release(work.id, () => branchLost("it has ended"));
  }

  /** Aborts a transaction, unless it is prepared. */
  #abortUnprepared(id: string, why: string): void {
    const branch = this.#branches.get(id);
    if (branch === undefined) return;
    this.#branches.delete(id);
    branch.deadline.cancel();
    this.#locks.release(id, () => branchLost(why));
  }

  /**
   * An earlier term may have run the shard's first transaction without storing anything, and its
   * coordinator may have recorded this shard. So even an unused shard registers, for a moment.
   */
  #reportUnusedToRecovery(): void {
    this.#registerForRecovery();
    this.#recovery?.dispose();
    this.#recovery = undefined;
  }

  /**
   * Registers this shard with transaction recovery, which finishes the work of failed coordinators.
   */
  #registerForRecovery(): void {
    const { type: { host }, term, transactions } = this.#dependencies;
    // A new shard of a resharding must wait: until the switch, an old shard has the same name.
    const awaitsSwitch = term.restore.phase === "loading" && term.restore.resharding !== undefined;
    if (this.#recovery !== undefined || awaitsSwitch) return;
    const stack = new DisposableStack();
    this.#recovery = stack;
    stack.use(host.on(peerDown, ({ peer }) => this.#abortBranchesOf(peer.id)));
    if (this.#dependencies.signal.aborted) return;
    const participant = this.#participantForRecovery();
    // `stack` unregisters synchronously. `each` ends later, when the next term may have registered.
    const each = transactions.each((it) => {
      return stack.disposed ? undefined : stack.use(it.register(participant));
    });
    stack.defer(() => void each[Symbol.asyncDispose]());
  }

  #abortBranchesOf(lostCoordinator: string): void {
    for (const { id, coordinator } of [...this.#branches.values()]) {
      if (coordinator !== lostCoordinator) continue;
      this.#abortUnprepared(id, "the link to its coordinator was lost");
    }
  }

  /** Returns this shard as recovery calls it: by xid, and without a call's header. */
  #participantForRecovery(): DecidingParticipant {
    const { term } = this.#dependencies;
    const idOf = (xid: string) => this.#parseXid(xid)?.id ?? "";
    const untilCommitted = () => term.answer(null);
    const finish = async (xid: string, outcome: "commit" | "abort") => {
      this.#checkStillPrimary();
      this.#finishPrepared(this.#prepared.get(idOf(xid)), outcome);
      if (outcome === "commit") this.#store.forget([idOf(xid)]);
      await untilCommitted();
    };
    return {
      name: this.#name,
      commit: (xid) => finish(xid, "commit"),
      abort: (xid) => finish(xid, "abort"),
      listPrepared: () =>
        [...this.#prepared.values(), ...this.#store.decisions.values()].map((it) => it.xid),
      decisionOf: (xid, aborts) => term.answer(this.#decisionOf(xid, aborts)),
      hasReplaced: (lineage) => this.#replaced.has(lineage),
      hasCommitted: (xid) => this.#store.hasCommitted(idOf(xid)),
    };
  }
}

/** True if only the term that the header names accepts the call. */
function isBound(header: CallHeader): boolean {
  return header.term !== undefined;
}

/** Returns the error for a branch that has started, but is no longer here. */
function branchGone(): CallError {
  return branchLost("an older one needed them, or the shard has moved");
}

/**
 * Returns the answer to a `prepare` or `decide` that has succeeded: the branch's outbox rows if the
 * coordinator can wait for their delivery, and otherwise true.
 */
function successAnswer(sent: readonly string[], { metadata }: SessionCallContext): ControlAnswer {
  return sent.length > 0 && metadata[awaitsDelivery] !== undefined ? sent : true;
}

/** Returns an upper bound of a row's encoded size. A character of its key may take three bytes. */
function sizeOf(row: Row | undefined): number {
  return row === undefined ? 0 : 32 + 3 * row.key.length + (row.value?.length ?? 0);
}

function sizeOfNotice({ key, events }: Notice): number {
  return events.reduce((sum, it) => sum + it.length + 8, 3 * key.length + 32);
}
