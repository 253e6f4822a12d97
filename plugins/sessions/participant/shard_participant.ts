/**
 * A shard's primary as a participant in transactions.
 *
 * Until it is prepared, a branch exists only in this term's memory: its locks, and its changes
 * over the shard's rows. Prepare replicates both, so that the next primary can restore them.
 */
import { decodeRecord, recordRow, type Row, sessionOfRow } from "@mycnet/protocols/sessions";
import { globalXidOf, parseGlobalXid, xidTag } from "@mycnet/protocols/transactions";
import { peerDown } from "../../../core/contracts/peers.ts";
import type { RecoverableParticipant, Transactions } from "../../../core/contracts/transactions.ts";
import type { LiveList } from "../../../core/kernel/plugin.ts";
import { CallError } from "../../../core/kit/failure.ts";
import type { SessionCallContext } from "../../../core/kit/session_call.ts";
import type { Deadline, Deadlines } from "../../../core/kit/time.ts";
import type { Calls } from "../host/calls.ts";
import { checkLimit, Effects } from "../host/draft.ts";
import type { Invocation, Outcome, SessionMethod, SessionType } from "../host/session_type.ts";
import type { Subscriptions } from "../host/subscriptions.ts";
import type { Term } from "../host/term.ts";
import { type Notice, PreparedStore, type PreparedWork } from "./prepared_store.ts";
import { ShardLocks } from "./shard_locks.ts";
import {
  branchLost,
  type CallHeader,
  checkDurable,
  type Control,
  parseHeader,
  participantName,
} from "./wire.ts";

/** The maximum number of transactions in one shard. */
const maxBranches = 4096;
/** The maximum size of a transaction's changes to one shard. They must fit in one log entry. */
const maxBranchBytes = 3 * 1024 * 1024;
/** How long the mark of a branch's first call outlives the transaction's deadline, in ms. */
const markGraceMs = 10_000;
const noResult = new Uint8Array();

/** The dependencies that shards need to take part in transactions. */
export interface TransactionDependencies {
  readonly transactions: LiveList<Transactions>;
  /** Aborts when the plugin stops. */
  readonly signal: AbortSignal;
}

/** The dependencies of a term's participant. */
export interface ParticipantDependencies extends TransactionDependencies {
  readonly type: SessionType;
  readonly term: Term;
  readonly calls: Calls;
  readonly subscriptions: Subscriptions;
  readonly deadlines: Deadlines;
  readonly counters: { changes: number };
  readonly self: () => { readonly cluster: string };
}

/** An unprepared transaction. */
interface Branch {
  readonly id: string;
  readonly coordinator: string;
  readonly deadline: Deadline;
  readonly rows: Map<string, Row>;
  readonly notices: Notice[];
  bytes: number;
  /** The number of the latest call. */
  number: number;
  succeeded: number;
  /** The result of the latest call, if it has succeeded. */
  result?: { readonly value: unknown } | undefined;
  running?: Promise<unknown> | undefined;
}

/** The transactions of one term. */
export class ShardParticipant {
  readonly #dependencies: ParticipantDependencies;
  readonly #name: string;
  readonly #locks: ShardLocks;
  readonly #store: PreparedStore;
  readonly #branches = new Map<string, Branch>();
  readonly #prepared = new Map<string, PreparedWork>();
  /** For each row that prepared work changes: resolves when its outcome is committed here. */
  readonly #outcomes = new Map<string, PromiseWithResolvers<void>>();
  /** Exists from the shard's first transaction on, so that other shards cost nothing. */
  #recovery: DisposableStack | undefined;

  /** Locks the keys of prepared work. Call it before the term serves. */
  constructor(dependencies: ParticipantDependencies) {
    const { type, term } = this.#dependencies = dependencies;
    this.#name = participantName(type.name, term.primary.shard);
    this.#locks = new ShardLocks(term.locks, (id, why) => this.#drop(id, why));
    this.#store = new PreparedStore(term, type.host);
    const found = this.#store.load();
    for (const work of found ?? []) {
      for (const key of work.keys) this.#locks.acquire(work.id, key);
      this.#locks.prepare(work.id);
      this.#addPrepared(work);
    }
    // An earlier term may have seen a first transaction that never prepared, but has a record.
    if (found !== undefined || term.primary.epoch > 1) this.#startRecovery();
    if (found === undefined) {
      this.#recovery?.dispose();
      this.#recovery = undefined;
    }
    term.primary.signal.addEventListener("abort", () => this.close(), { once: true });
  }

  /** Runs a call of a transaction on its branch. */
  async call(method: SessionMethod, input: unknown, context: SessionCallContext): Promise<unknown> {
    const { term } = this.#dependencies;
    const header = parseHeader(context.sessionCall.transaction);
    if (term.handlers.isMoving && !this.#branches.has(header.id)) {
      await term.handlers.hold(method, context.deadline());
      if (!term.isOpen) throw term.notOwner(false);
    }
    const branch = this.#branchOf(header, context) ?? this.#begin(header, context);
    // This is a retry, or the coordinator has given up the earlier call.
    while (branch.running !== undefined) await branch.running;
    this.#checkLive(branch);
    if (header.number === branch.number && branch.result !== undefined) {
      return await term.answer(branch.result.value);
    }
    if (header.number < branch.number) throw branchLost("this call is a late duplicate");
    this.#checkCalls(branch, header);
    branch.number = header.number;
    branch.result = undefined;
    const result = this.#run(branch, method, input, context);
    const ended = () => branch.running = undefined;
    branch.running = result.then(ended, ended);
    return await result.then((it) => term.answer(it), (error) => term.fail(error));
  }

  /** Prepares, commits or aborts. An abort returns false if the branch had lost its locks. */
  control([verb, xid]: Control, context: SessionCallContext): Promise<boolean> {
    const header = parseHeader(context.sessionCall.transaction);
    const branch = this.#branchOf(header, context);
    const work = this.#prepared.get(header.id);
    if (verb === "prepare") {
      if (work === undefined) this.#prepare(branch, header, xid);
    } else if (verb === "abort") {
      this.#drop(header.id, "its coordinator aborted it");
      this.#finish(work, false);
    } else if (branch !== undefined) {
      throw new CallError("invalid_argument", `transaction ${header.id} is not prepared`);
    } else this.#finish(work, true);
    const isLost = verb === "abort" && (branch ?? work) === undefined && header.previous > 0;
    return this.#dependencies.term.answer(!isLost);
  }

  /** Returns a promise while a prepared transaction that changes a key has no committed outcome. */
  outcomeFor(key: string): Promise<void> | undefined {
    return this.#outcomes.get(recordRow(key))?.promise;
  }

  /** Releases all locks, once no handler can start. The next primary restores prepared work. */
  close(): void {
    const moved = () => this.#dependencies.term.notOwner(true);
    for (const id of [...this.#branches.keys()]) this.#drop(id, "the shard is moving");
    for (const id of this.#prepared.keys()) this.#locks.release(id, moved);
    for (const outcome of this.#outcomes.values()) outcome.resolve();
    this.#recovery?.dispose();
  }

  #addPrepared(work: PreparedWork): void {
    this.#prepared.set(work.id, work);
    const outcome = Promise.withResolvers<void>();
    for (const { key } of recordsOf(work)) this.#outcomes.set(key, outcome);
  }

  /** Releases the reads that wait for work whose outcome has just been appended. */
  #releaseReads(work: PreparedWork): void {
    const rows = recordsOf(work);
    const outcome = rows.length === 0 ? undefined : this.#outcomes.get(rows[0].key);
    if (outcome === undefined) return;
    this.#dependencies.term.primary.committed().then(() => {
      for (const { key } of rows) {
        if (this.#outcomes.get(key) === outcome) this.#outcomes.delete(key);
      }
      outcome.resolve();
    }, () => outcome.resolve());
  }

  #branchOf({ id }: CallHeader, { caller }: SessionCallContext): Branch | undefined {
    const branch = this.#branches.get(id);
    const coordinator = (branch ?? this.#prepared.get(id))?.coordinator;
    if (coordinator === undefined || coordinator === caller.id) return branch;
    const message = `transaction ${id} belongs to "${coordinator}", not to "${caller.id}"`;
    throw new CallError("permission_denied", message);
  }

  #begin({ id, leftMs, previous }: CallHeader, context: SessionCallContext): Branch {
    const { type, term, deadlines, transactions } = this.#dependencies;
    const { client, sequence, acknowledged } = context.sessionCall;
    checkDurable(type.definition);
    if (transactions.size === 0) {
      const message = `the host of ${type.name} does not run the transactions plugin`;
      throw new CallError("plugin_missing", message);
    }
    if (previous > 0 || this.#prepared.has(id) || term.resultOf(client, sequence) !== undefined) {
      throw branchLost("an older one needed them, or the shard has moved");
    }
    if (this.#branches.size + this.#prepared.size >= maxBranches) {
      throw new CallError("overloaded", `${this.#name} has ${maxBranches} transactions already`);
    }
    // Without this mark, a late duplicate could start the branch again and read other data.
    const time = type.host.wallTime();
    const expires = time + leftMs + markGraceMs;
    const receipt = { client, sequence, acknowledged, expires, result: noResult };
    term.append({ time, rows: [], receipt });
    this.#startRecovery();
    const branch: Branch = {
      id,
      coordinator: context.caller.id,
      // The coordinator's own deadline passes first, so that it reports the timeout.
      deadline: deadlines.add(leftMs + 50, () => this.#drop(id, "its deadline has passed")),
      rows: new Map(),
      notices: [],
      bytes: 0,
      number: 0,
      succeeded: 0,
    };
    this.#branches.set(id, branch);
    return branch;
  }

  async #run(
    branch: Branch,
    method: SessionMethod,
    input: unknown,
    context: SessionCallContext,
  ): Promise<unknown> {
    const { term, calls } = this.#dependencies;
    const { key } = context.sessionCall;
    const turn = this.#locks.acquire(branch.id, key);
    if (turn !== undefined) await turn;
    // A handler that may call others must not tell them about changes that could still be lost.
    if (!method.isSynchronous && term.isChanging(key)) await term.answer(null);
    this.#checkLive(branch);
    const stored = this.#read(branch, recordRow(key));
    const record = stored && decodeRecord(stored);
    const effects = new Effects(record?.timers ?? []);
    const invocation = { key, method, input, call: context, record, effects };
    const outcome = await calls.run(invocation, context);
    this.#checkLive(branch);
    this.#stage(branch, invocation, outcome);
    branch.succeeded++;
    branch.result = { value: outcome.result };
    return outcome.result;
  }

  #read({ rows }: Branch, key: string): Uint8Array | undefined {
    return rows.has(key) ? rows.get(key)!.value : this.#dependencies.term.read(key);
  }

  #stage(branch: Branch, invocation: Invocation, outcome: Outcome): void {
    const { type } = this.#dependencies;
    const read = (key: string) => this.#read(branch, key);
    const rows = type.writesOf(invocation, outcome, type.host.wallTime(), read);
    const { key, effects: { events = [], lastEvent, deleted } } = invocation;
    const hasNotice = outcome.state !== undefined && (events.length > 0 || deleted);
    let { bytes } = branch;
    for (const row of rows) bytes += sizeOf(row) - sizeOf(branch.rows.get(row.key));
    if (hasNotice) bytes += events.reduce((sum, it) => sum + it.length + 8, 3 * key.length + 32);
    checkLimit(`the transaction's changes to ${this.#name}`, bytes, maxBranchBytes, "bytes");
    branch.bytes = bytes;
    for (const row of rows) branch.rows.set(row.key, row);
    if (hasNotice) branch.notices.push([key, lastEvent, events, deleted]);
  }

  #checkLive(branch: Branch): void {
    if (this.#branches.get(branch.id) !== branch) throw branchLost("it has ended on this shard");
  }

  #checkCalls(branch: Branch, { previous, succeeded }: CallHeader): void {
    if (branch.number >= previous && branch.succeeded === succeeded && !branch.running) return;
    throw branchLost("the outcome of one of its calls is unknown");
  }

  #prepare(branch: Branch | undefined, header: CallHeader, xid: string): void {
    const { id } = header;
    const fields = parseGlobalXid(globalXidOf(xid, this.#name) ?? "");
    if (fields?.id !== id || fields.cluster !== xidTag(this.#dependencies.self().cluster)) {
      throw new CallError("invalid_argument", `"${xid}" is not an xid of ${this.#name}`);
    }
    // All its calls were refused before they ran.
    if (branch === undefined && header.previous === 0) return;
    if (branch === undefined) throw branchLost("an older one needed them, or the shard has moved");
    this.#checkCalls(branch, header);
    const { coordinator, notices } = branch;
    const keys = this.#locks.keysOf(id);
    const work = { id, xid, coordinator, keys, rows: [...branch.rows.values()], notices };
    this.#store.prepare(work);
    this.#locks.prepare(id);
    this.#addPrepared(work);
    this.#branches.delete(id);
    branch.deadline.cancel();
  }

  #finish(work: PreparedWork | undefined, commit: boolean): void {
    if (work === undefined) return;
    const { subscriptions, counters } = this.#dependencies;
    const notify = () => {
      for (const [key, last, events, deleted] of work.notices) {
        subscriptions.publish(key, last, events);
        if (deleted) subscriptions.end(key);
      }
    };
    if (commit) this.#store.commit(work, notify);
    else this.#store.abort(work.id);
    if (commit && work.rows.length > 0) counters.changes++;
    this.#prepared.delete(work.id);
    this.#releaseReads(work);
    this.#locks.release(work.id, () => branchLost("it has ended"));
  }

  /** Aborts a transaction, unless it is prepared. */
  #drop(id: string, why: string): void {
    const branch = this.#branches.get(id);
    if (branch === undefined) return;
    this.#branches.delete(id);
    branch.deadline.cancel();
    this.#locks.release(id, () => branchLost(why));
  }

  #startRecovery(): void {
    if (this.#recovery !== undefined) return;
    const { type: { host }, term, transactions } = this.#dependencies;
    const idOf = (xid: string) => parseGlobalXid(globalXidOf(xid, this.#name) ?? "")?.id ?? "";
    const finish = async (xid: string, commit: boolean) => {
      if (!term.isOpen) throw term.notOwner(false);
      this.#finish(this.#prepared.get(idOf(xid)), commit);
      await term.answer(null);
    };
    const participant: RecoverableParticipant = {
      name: this.#name,
      commit: (xid) => finish(xid, true),
      abort: (xid) => finish(xid, false),
      listPrepared: () => [...this.#prepared.values()].map((it) => it.xid),
      hasCommitted: (xid) => this.#store.hasCommitted(idOf(xid)),
    };
    const stack = this.#recovery = new DisposableStack();
    stack.use(host.on(peerDown, ({ peer }) => {
      for (const { id, coordinator } of [...this.#branches.values()]) {
        if (coordinator === peer.id) this.#drop(id, "the link to its coordinator was lost");
      }
    }));
    if (this.#dependencies.signal.aborted) return;
    // Unregistered at once, because the next term may start before the subscription has ended.
    const each = transactions.each((it) => {
      return stack.disposed ? undefined : stack.use(it.register(participant));
    });
    stack.defer(() => void each[Symbol.asyncDispose]());
  }
}

function recordsOf({ rows }: PreparedWork): Row[] {
  return rows.filter((it) => sessionOfRow(it.key) !== undefined);
}

function sizeOf(row: Row | undefined): number {
  return row === undefined ? 0 : 32 + 3 * row.key.length + (row.value?.length ?? 0);
}
