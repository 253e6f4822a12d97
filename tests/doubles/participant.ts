/** A shard's participant in transactions, with the test in the place of their coordinators. */
import { decode } from "@mycnet/protocols/codec";
import { recordRow } from "@mycnet/protocols/sessions";
import { branchXid, formatDecider, formatGlobalXid, xidTag } from "@mycnet/protocols/transactions";
import type {
  DecidingParticipant,
  LiveList,
  SessionCallContext,
  Transactions,
} from "../../core/mod.ts";
import type { Subscriptions } from "../../plugins/data/shards/term/subscriptions.ts";
import { idOf, rowOf } from "../../plugins/data/shards/transactions/fakes.ts";
import { ShardParticipant } from "../../plugins/data/shards/transactions/shard_participant.ts";
import type {
  StagedCall,
  Staging,
  TransactionRunner,
} from "../../plugins/data/shards/transactions/staging.ts";
import {
  type CallHeader,
  type Control,
  formatHeader,
  participantName,
  termId,
} from "../../plugins/data/shards/transactions/wire.ts";
import { FakeShard, type FakeShardOptions } from "./shard.ts";

/** What a call does once it has its key. */
export type Handler = (staging: Staging) => Partial<StagedCall> | Promise<Partial<StagedCall>>;

/** Sends a request. Each further call sends a duplicate. */
export type Send = () => Promise<unknown>;

/** Replaces parts of a request. */
export type Overrides = Partial<CallHeader> & { readonly caller?: string; readonly xid?: string };

/** Stands in for the transactions plugin, with which participants register for recovery. */
class FakeRecovery {
  /** The number of such plugins. */
  size = 1;
  subscriptions = 0;
  registrations = 0;
  readonly registered = new Set<DecidingParticipant>();

  each(attach: (transactions: this) => void): AsyncDisposable {
    this.subscriptions++;
    attach(this);
    return { [Symbol.asyncDispose]: () => Promise.resolve(void this.subscriptions--) };
  }

  register(participant: DecidingParticipant): Disposable {
    this.registrations++;
    this.registered.add(participant);
    return { [Symbol.dispose]: () => void this.registered.delete(participant) };
  }
}

/** Use with `await using`. */
export class TestParticipant implements AsyncDisposable {
  readonly shard: FakeShard;
  readonly recovery = new FakeRecovery();
  readonly counters = { changes: 0 };
  /** What subscribers were told, as in "publish k" and "end k". */
  readonly notified: string[] = [];
  /** Stops the plugin. */
  readonly stop = new AbortController();
  readonly runner: TransactionRunner = {
    async callInTransaction(_method, handler, _context, staging) {
      const call = await (handler as Handler)(staging);
      staging.checkLive();
      staging.stage({ result: undefined, rows: [], ...call });
      return call.result;
    },
  };
  participant: ShardParticipant;
  /** The number of the latest request. */
  sequence = 0;

  private constructor(shard: FakeShard) {
    this.shard = shard;
    this.participant = this.#lead();
  }

  static async open(options?: FakeShardOptions): Promise<TestParticipant> {
    return new TestParticipant(await FakeShard.open(options));
  }

  /** The shard as recovery sees it. */
  get recoverable(): DecidingParticipant {
    return [...this.recovery.registered][0];
  }

  failOver(lineage?: number): void {
    this.shard.failOver(lineage);
    this.participant = this.#lead();
  }

  /** Returns a transaction that expects the current term. */
  begin(startedAtMs: number, defaults: Overrides = {}): TestTransaction {
    return new TestTransaction(this, idOf(startedAtMs), defaults);
  }

  /** Returns the latest value of a key outside of transactions. */
  valueOf(key: string): unknown {
    const value = this.shard.term.read(recordRow(key));
    return value && decode(value);
  }

  [Symbol.asyncDispose](): PromiseLike<void> {
    return this.shard[Symbol.asyncDispose]();
  }

  #lead(): ShardParticipant {
    const { type, term } = this.shard;
    const subscriptions: Partial<Subscriptions> = {
      publish: (key) => void this.notified.push(`publish ${key}`),
      end: (key) => void this.notified.push(`end ${key}`),
    };
    const participant = new ShardParticipant({
      outbox: { lastRows: () => [], untilDelivered: () => Promise.resolve() },
      type,
      term,
      subscriptions: subscriptions as Subscriptions,
      counters: this.counters,
      self: () => ({ cluster: "test" }),
      transactions: this.recovery as unknown as LiveList<Transactions>,
      signal: this.stop.signal,
    });
    term.resume();
    return participant;
  }
}

/** One attempt on one shard. Its headers assume that all its earlier calls have succeeded. */
export class TestTransaction {
  readonly id: string;
  /** It names the shard itself as the one that decides. */
  readonly xid: string;
  readonly #owner: TestParticipant;
  readonly #defaults: Overrides;
  #calls = 0;

  constructor(owner: TestParticipant, id: string, defaults: Overrides) {
    const { primary } = owner.shard.term;
    const name = participantName("things", primary.shard);
    const history = formatDecider({ name, lineage: "0" });
    const fields = { cluster: xidTag("test"), id, history, coordinator: "n", receipts: new Map() };
    this.id = id;
    this.xid = branchXid(formatGlobalXid(fields), name);
    this.#owner = owner;
    this.#defaults = { term: termId(primary), ...defaults };
  }

  /** Returns the next call. */
  call(key: string, handler: Handler = () => ({}), overrides: Overrides = {}): Send {
    const owner = this.#owner;
    const context = this.#context(key, overrides);
    this.#calls++;
    return () => owner.participant.call(owner.runner, "change", handler, context);
  }

  /** Sends a call that changes a key. */
  write(key: string, value: unknown = 1, overrides?: Overrides): Promise<unknown> {
    return this.call(key, () => ({ rows: [rowOf(key, value)] }), overrides)();
  }

  /** Returns a step of the commit. */
  step(verb: Control[0], names?: string[], overrides: Overrides = {}): Send {
    const context = this.#context("", overrides);
    const control: Control = [verb, overrides.xid ?? this.xid, names];
    return async () => await this.#owner.participant.control(control, context);
  }

  /** Sends a step of the commit. */
  send(verb: Control[0], names?: string[], overrides?: Overrides): Promise<unknown> {
    return this.step(verb, names, overrides)();
  }

  #context(key: string, overrides: Overrides): SessionCallContext {
    const { caller = "n", ...fields } = { ...this.#defaults, ...overrides };
    const counts = { number: this.#calls + 1, previous: this.#calls, succeeded: this.#calls };
    const transaction = formatHeader({ id: this.id, leftMs: 5000, ...counts, ...fields });
    const sequence = ++this.#owner.sequence;
    const sessionCall = { key, client: caller, sequence, acknowledged: 0, transaction };
    const context = { caller: { id: caller }, sessionCall, deadline: () => 5000 };
    return context as unknown as SessionCallContext;
  }
}
