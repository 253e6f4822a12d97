/**
 * The engine as every node has it: a client of the group's members, wherever they are.
 *
 * It asks whoever led last, goes where it is sent, and after a loss asks anybody. That is safe for
 * everything: reads change nothing, and the group writes a numbered commit once, however often it comes.
 * What callers ask for in one turn of the event loop goes out as one message.
 *
 * The session begins with the first commit and lives until the node stops, or loses touch for so long
 * that the group may have ended it. Then all that was bound to it is gone, and the next commit begins
 * another.
 */
import {
  type CommandOutcome,
  coordinationLimits,
  nameFault,
  packTransaction,
  type TableChange,
  type TableEntry,
  type Transaction,
  transactionFault,
  transactionSize,
} from "@mycnet/protocols/coordination";
import { textOf } from "@mycnet/protocols/text";
import type {
  Committed,
  Coordination,
  CoordinationOptions,
  CoordinationStatus,
  Lease,
  TableNews,
  TableView,
} from "../../../core/contracts/coordination.ts";
import type { CallOptions, Client, Services } from "../../../core/contracts/services.ts";
import { OwnLease } from "../../../core/coordination/lease.ts";
import { parseDuration } from "../../../core/kernel/config.ts";
import { codeOf, MycnetError } from "../../../core/kernel/errors.ts";
import type { Host } from "../../../core/kernel/host.ts";
import { CallError, isServiceError } from "../../../core/kit/failure.ts";
import { backOff, Deadlines } from "../../../core/kit/time.ts";
import { outsideCalls } from "../../../core/kit/call_context.ts";
import { batchBytes, coordinationService, type GroupStatus, maxReads } from "./service.ts";

/** How long a session lives without its node, in ms: what a lock of a dead holder costs the next one. */
const ttlMs = 10_000;
/** What everything together may take unless a caller says otherwise, in ms. */
const usualMs = 10_000;
/** How long one member has to answer before another is asked, in ms. */
const attemptMs = 2000;
/** Waits while nobody leads. */
const pauses = { initial: 20, cap: 500, least: 0.5 };

/** Why a call may be made again: whoever was asked did not, or did not say so. */
const passing = new Set([
  "unavailable",
  "link_lost",
  "unreachable",
  "timeout",
  "deadline_exceeded",
  "cancelled",
  "closed",
  "unhandled",
  "not_found",
  "unknown_peer",
  "overloaded",
]);

/** What the client works with. */
export interface ClientSetup {
  readonly id: string;
  readonly host: Host;
  readonly services: Services;
  /** This node's own. */
  readonly node: string;
}

interface Pending {
  readonly transaction: Transaction;
  readonly settle: PromiseWithResolvers<CommandOutcome>;
}

interface Read {
  readonly table: string;
  readonly key: string;
  readonly wait: Wait;
  readonly settle: PromiseWithResolvers<TableView>;
}

/**
 * One caller's wait for the group. It is no AbortSignal unless one is asked for: making and aborting
 * one costs many times what the rest of a write does.
 */
class Wait {
  isOver = false;
  #reason: unknown;
  #reject: ((reason: unknown) => void) | undefined;
  #controller: AbortController | undefined;

  /** Aborts when it is given up. */
  get signal(): AbortSignal {
    this.#controller ??= new AbortController();
    if (this.isOver) this.#controller.abort(this.#reason);
    return this.#controller.signal;
  }

  /** What a promise gives, unless this is given up first. One at a time. */
  for<T>(promise: Promise<T>): Promise<T> {
    return new Promise((resolve, reject) => {
      this.#reject = reject;
      if (this.isOver) reject(this.#reason);
      promise.then(resolve, reject);
    });
  }

  giveUp(reason: unknown): void {
    if (this.isOver) return;
    this.isOver = true;
    this.#reason = reason;
    this.#reject?.(reason);
    this.#controller?.abort(reason);
  }
}

/** See the head of this file. */
export class GroupClient implements Coordination, AsyncDisposable {
  readonly id: string;
  readonly #setup: ClientSetup;
  readonly #client: Client<typeof coordinationService>;
  readonly #closing = new AbortController();
  readonly #deadlines: Deadlines;
  readonly #waits = new Set<Wait>();
  /** What was asked for in this turn. */
  #reads: Read[] = [];
  /** Who led when somebody last knew. */
  #leader: string | undefined;
  /** The one that lives. */
  #session: Session | undefined;
  /** Who waits for the one that is being opened. A promise for all would keep those who gave up. */
  #opening: Set<PromiseWithResolvers<Session>> | undefined;

  constructor(setup: ClientSetup) {
    this.id = setup.id;
    this.#setup = setup;
    this.#deadlines = new Deadlines(setup.host);
    this.#client = setup.services.client(coordinationService, { priority: "high" });
  }

  async commit(transaction: Transaction, options: CoordinationOptions = {}): Promise<Committed> {
    const fault = transactionFault(transaction);
    if (fault !== undefined) throw new MycnetError("invalid_argument", fault);
    return await this.#within(options, async (wait) => {
      while (true) {
        const session = this.#session ?? await this.#opened(wait);
        const { held, revision, refused } = await session.commit(transaction, wait);
        if (refused === undefined) return { held, revision, lease: session };
        if (refused === "full") {
          throw new MycnetError(
            "overloaded",
            "the group has no room for it: delete what is not needed",
          );
        }
        if (refused === "bound") {
          throw new CallError("permission_denied", "another node holds what it writes");
        }
        if (refused === "reserved") {
          throw new CallError(
            "permission_denied",
            "this node may not write that record of the runtime",
            {
              remedy:
                'Spores and elections named "spores.*" are for full nodes. Regions and virtual ' +
                "machines take `hold` in plugins.policy.allow of the full nodes.",
            },
          );
        }
        if (refused === "early") {
          throw new MycnetError("lock_held", "locks from before a recovery may still be held");
        }
        session.end("the group has ended it");
      }
    });
  }

  async lease(options: CoordinationOptions = {}): Promise<Lease> {
    return await this.#within(options, async (wait) => this.#session ?? await this.#opened(wait));
  }

  async read(
    table: string,
    options: CoordinationOptions & { readonly key?: string } = {},
  ): Promise<TableView> {
    const { key } = options;
    if (key === undefined) {
      return await this.#within(options, ({ signal }) => this.#list(table, signal));
    }
    const fault = nameFault(table, "table") ?? nameFault(key, "key"); // It would spoil its whole message.
    if (fault !== undefined) throw new MycnetError("invalid_argument", fault);
    return await this.#within(options, (wait) => {
      const settle = Promise.withResolvers<TableView>();
      if (this.#reads.push({ table, key, wait, settle }) === 1) {
        queueMicrotask(() => void this.#sendReads());
      }
      return wait.for(settle.promise);
    });
  }

  async *watch(table: string, signal: AbortSignal): AsyncGenerator<TableNews, void, undefined> {
    const over = new AbortController();
    const news = this.#follow(table, AbortSignal.any([signal, over.signal, this.#closing.signal]));
    try {
      while (true) {
        // It must not end with a handler's call: who waits for a lock would get it and never know.
        const { done, value } = await outsideCalls(() => news.next());
        if (done) return;
        yield value;
      }
    } finally {
      over.abort();
      await news.return();
    }
  }

  async *#follow(table: string, signal: AbortSignal): AsyncGenerator<TableNews, void, undefined> {
    const { host } = this.#setup;
    let after: number | undefined;
    for (let failures = 0; !signal.aborted; failures++) {
      try {
        if (after === undefined) {
          const view = await this.#list(table, signal);
          after = view.revision;
          yield { kind: "view", ...view };
        }
        for await (const change of this.#client.changes({ table, after }, { signal })) {
          failures = 0;
          after = change.revision;
          if (change.entries.length > 0) yield { kind: "change", ...change as TableChange };
        }
      } catch (error) {
        if (signal.aborted) return;
        if (isServiceError(coordinationService, error)) after = undefined; // It is forgotten there.
        else if (!passing.has(codeOf(error) ?? "")) throw error;
      }
      await backOff(host, pauses, failures, signal);
    }
  }

  async status(options: CoordinationOptions = {}): Promise<CoordinationStatus> {
    return await this.#within(options, async ({ signal }) => {
      const ask = () => this.ask((to) => this.#client.status({}, to), signal);
      let status = await ask();
      if (status.leader !== undefined && status.leader !== this.#leader) {
        this.#leader = status.leader; // Only the leader knows who has caught up.
        status = await ask();
      }
      const { leader, term, members, group, recoveries } = status;
      const voters = members.filter((it) => it.votes);
      const alive = voters.filter((it) => it.isCaughtUp || it.node === leader).length;
      return {
        leader,
        term,
        voters: voters.map(({ node }) => node),
        learners: members.filter((it) => !it.votes).map(({ node }) => node),
        spare: alive - (voters.length >> 1) - 1,
        history: { id: group, epoch: recoveries },
      };
    });
  }

  /** How the group of one member does. */
  async statusOf(node: string, signal: AbortSignal): Promise<GroupStatus> {
    return await this.#client.status({}, { node, signal, timeout: attemptMs });
  }

  /** Offers this node's member to the group. */
  async join(member: number, signal: AbortSignal): Promise<boolean> {
    const { node } = this.#setup;
    return await this.ask((to) => this.#client.join({ member, node }, to), signal);
  }

  /**
   * Asks whoever leads, until the signal aborts.
   * @throws its reason, and what is no matter of who was asked.
   */
  async ask<T>(call: (to: CallOptions) => Promise<T>, signal: AbortSignal): Promise<T> {
    const { host } = this.#setup;
    for (let failures = 0;; failures++) {
      signal.throwIfAborted();
      const node = this.#leader;
      try {
        // Renewals and batches are everybody's: they must not end with the handler that began them.
        const to = { signal, timeout: attemptMs, attempts: 1, ...node && { node } };
        return await outsideCalls(() => call(to));
      } catch (error) {
        signal.throwIfAborted();
        const isLed = isServiceError(coordinationService, error);
        if (!isLed && !passing.has(codeOf(error) ?? "")) throw error;
        const leader = isLed && error.errorName === "not_leading" ? error.data.leader : undefined;
        this.#leader = leader;
        if (leader !== undefined && leader !== node) continue;
        await backOff(host, pauses, failures, signal);
      }
    }
  }

  async [Symbol.asyncDispose](): Promise<void> {
    this.#closing.abort(new MycnetError("closed", "this node is stopping"));
    for (const wait of this.#waits) wait.giveUp(this.#closing.signal.reason);
    this.#deadlines[Symbol.dispose]();
    const session = this.#session;
    if (session === undefined) return;
    session.end("this node is stopping"); // Before the group may give its locks to others.
    const late = new AbortController();
    using _timer = this.#setup.host.after(1000, () => late.abort());
    await this.ask((to) => this.#client.close({ session: session.id }, to), late.signal)
      .catch(() => {}); // It ends by itself.
  }

  /** Asks for the reads of this turn until each is answered or given up. */
  async #sendReads(): Promise<void> {
    let reads = this.#reads;
    this.#reads = [];
    const askSome = async (to: CallOptions) => {
      reads = reads.filter((it) => !it.wait.isOver);
      if (reads.length === 0) return;
      const keys = reads.slice(0, maxReads).map((it): [string, string] => [it.table, it.key]);
      const { revision, found } = await this.#client.read(keys, to);
      reads.splice(0, found.length).forEach(({ table, key, settle }, i) => {
        const it = found[i];
        if (it === null) return settle.resolve({ revision, entries: [] });
        const entry = { table, key, value: it[0], created: it[1], revision: it[2], session: it[3] };
        settle.resolve({ revision, entries: [entry] });
      });
    };
    try {
      while (reads.length > 0) await this.ask(askSome, this.#closing.signal);
    } catch (error) {
      for (const { settle } of reads) settle.reject(error);
    }
  }

  #list(table: string, signal: AbortSignal): Promise<TableView> {
    return this.ask(async (to) => {
      const view = { revision: 0, entries: [] as TableEntry[] };
      for await (const { revision, entries } of this.#client.list({ table }, to)) {
        view.revision = revision;
        view.entries.push(...entries);
      }
      return view;
    }, signal);
  }

  /** Waits for a new session. */
  async #opened(wait: Wait): Promise<Session> {
    if (this.#opening === undefined) void this.#open(this.#opening = new Set());
    const [waiting, opened] = [this.#opening, Promise.withResolvers<Session>()];
    waiting.add(opened);
    try {
      return await wait.for(opened.promise);
    } finally {
      waiting.delete(opened);
    }
  }

  async #open(waiting: ReadonlySet<PromiseWithResolvers<Session>>): Promise<void> {
    const { host } = this.#setup;
    try {
      let session: Session;
      do {
        let sentMs = 0;
        const id = await this.ask((to) => {
          sentMs = host.now();
          return this.#client.open({ ttlMs }, to);
        }, this.#closing.signal);
        this.#closing.signal.throwIfAborted();
        session = new Session(host, id, sentMs, this.#client, this);
      } while (session.signal.aborted);
      this.#session = session;
      session.signal.addEventListener("abort", () => this.#session = undefined, { once: true });
      for (const it of waiting) it.resolve(session);
    } catch (error) {
      for (const it of waiting) it.reject(error);
    } finally {
      this.#opening = undefined;
    }
  }

  /** Runs something within the time that its caller gives it. */
  async #within<T>(
    { timeout = usualMs, signal }: CoordinationOptions,
    work: (wait: Wait) => Promise<T>,
  ): Promise<T> {
    const ms = parseDuration(timeout, "timeout");
    this.#closing.signal.throwIfAborted();
    signal?.throwIfAborted();
    const wait = new Wait();
    const deadline = this.#deadlines.add(ms, () => wait.giveUp(this.#noQuorum(ms)));
    const abort = () => wait.giveUp(signal!.reason);
    signal?.addEventListener("abort", abort);
    this.#waits.add(wait);
    try {
      return await work(wait);
    } finally {
      deadline.cancel();
      signal?.removeEventListener("abort", abort);
      this.#waits.delete(wait);
    }
  }

  #noQuorum(ms: number): MycnetError {
    const who = this.#leader === undefined
      ? "nobody leads, as far as is known"
      : `"${this.#leader}" does not answer`;
    return new MycnetError("no_quorum", `nothing was decided within ${ms} ms: ${who}`, {
      remedy:
        "See `mycnet status` for full nodes that are missing. A cluster that never agreed on " +
        "anything has no group yet: set plugins.raft.found on one full node.",
    });
  }
}

/** A session of this node, and the lease that comes with it. */
class Session extends OwnLease {
  readonly id: number;
  readonly #client: Client<typeof coordinationService>;
  readonly #group: GroupClient;
  #sequence = 0;
  /** Commits without an answer, by their number, oldest first. */
  readonly #pending = new Map<number, Pending>();
  /** Those that have yet to go out: at the end of this turn, or when the group takes more of them. */
  #gathered: number[] = [];
  #isSending = false;

  constructor(
    host: Host,
    id: number,
    sentMs: number,
    client: Client<typeof coordinationService>,
    group: GroupClient,
  ) {
    super(host, ttlMs, sentMs);
    this.id = id;
    this.#client = client;
    this.#group = group;
    this.signal.addEventListener("abort", () => {
      for (const { settle } of this.#pending.values()) settle.reject(this.signal.reason);
    }, { once: true });
    void this.#renew();
  }

  /** Writes, as soon as somebody leads. Rejects when it is given up, or with `lease_lost`. */
  async commit(transaction: Transaction, wait: Wait): Promise<CommandOutcome> {
    this.signal.throwIfAborted();
    const settle = Promise.withResolvers<CommandOutcome>();
    const sequence = ++this.#sequence;
    this.#pending.set(sequence, { transaction, settle });
    this.#gathered.push(sequence);
    this.#sendSoon();
    try {
      return await wait.for(settle.promise);
    } finally {
      this.#pending.delete(sequence);
      this.#sendSoon();
    }
  }

  async #renew(): Promise<void> {
    while (!this.signal.aborted) {
      await this.host.sleep(ttlMs / 3, this.signal).catch(() => {});
      try {
        let sentMs = 0;
        const lives = await this.#group.ask((to) => {
          sentMs = this.host.now();
          return this.#client.renew({ session: this.id }, to);
        }, this.signal);
        if (lives) this.renewed(sentMs);
        else this.end("the group has ended it");
      } catch (error) {
        if (this.signal.aborted) return;
        this.host.log.warn("A session cannot be renewed", { error: textOf(error) });
      }
    }
  }

  #sendSoon(): void {
    if (this.#isSending || this.#gathered.length === 0) return;
    this.#isSending = true;
    queueMicrotask(() => {
      this.#isSending = false;
      this.#send();
    });
  }

  /** Sends what was asked for and the group takes, in as few messages as it fits. */
  #send(): void {
    const [oldest = 0] = this.#pending.keys();
    const end = oldest + coordinationLimits.unanswered;
    const later = this.#gathered.findIndex((it) => it >= end);
    const ready = this.#gathered.splice(0, later < 0 ? Infinity : later);
    if (ready.length === 0) return;
    let [batch, bytes]: [number[], number] = [[], 0];
    for (const sequence of ready) {
      const pending = this.#pending.get(sequence);
      if (pending === undefined) continue;
      const size = transactionSize(pending.transaction);
      if (bytes + size > batchBytes && batch.length > 0) {
        void this.#bring(batch);
        [batch, bytes] = [[], 0];
      }
      batch.push(sequence);
      bytes += size;
    }
    void this.#bring(batch);
  }

  /** Sends commits until they are answered. */
  async #bring(batch: readonly number[]): Promise<void> {
    try {
      await this.#group.ask(async (to) => {
        const asked = batch.filter((it) => this.#pending.has(it));
        if (asked.length === 0) return;
        const [answered] = this.#pending.keys();
        const commits = asked.map((it): [number, unknown] => [
          it,
          packTransaction(this.#pending.get(it)!.transaction),
        ]);
        const outcomes = await this.#client.commit({ session: this.id, answered, commits }, to);
        asked.forEach((it, i) => this.#pending.get(it)?.settle.resolve(outcomes[i]));
      }, this.signal);
    } catch (error) {
      for (const it of batch) this.#pending.get(it)?.settle.reject(error);
    }
  }
}
