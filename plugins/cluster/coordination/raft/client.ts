/**
 * The client of the Raft group, which implements coordination on every node.
 *
 * A request goes to the last known leader, follows redirects, and goes to any member after a
 * failure. Retries are safe: reads change nothing, and the group deduplicates commits by sequence
 * number. Requests made in one turn of the event loop are batched. Each batch is retried
 * independently, so concurrent commits may be applied in any order.
 *
 * A session opens with the first commit. It lasts until the node stops, or is out of contact for so
 * long that the group may have expired it. All keys bound to the session are then deleted, and the
 * next commit opens a new session.
 *
 * A leader that has lost writes which this client has seen is refused (seen_history.ts).
 */
import {
  nameFault,
  quorumByDatacenter,
  type TableChange,
  type TableEntry,
  type TableQuery,
  type TableRange,
  type Transaction,
  transactionFault,
} from "@mycnet/protocols/coordination";
import {
  backOff,
  CallError,
  type CallOptions,
  type Client,
  codeOf,
  type CommitResult,
  type Coordination,
  type CoordinationOptions,
  type CoordinationStatus,
  Deadlines,
  type Host,
  isServiceError,
  type Lease,
  MycnetError,
  onAbort,
  parseDuration,
  type Peers,
  type Services,
  type TableChanges,
  type TableView,
  withoutCallContext,
} from "../../../../core/mod.ts";
import { IntrusiveSet } from "../../../shared/collections/intrusive_set.ts";
import { formatRecord } from "../../../shared/node/cluster_format.ts";
import { Feed } from "./feed.ts";
import { type GroupCallOptions, withForwarding } from "./forwarding.ts";
import { readHistory } from "./read_history.ts";
import { LeaderRoute } from "./leader_route.ts";
import { oldLeaderRemedy, SeenHistory } from "./seen_history.ts";
import {
  coordinationService,
  type GroupStatus,
  isTransient,
  maxReads,
  pauses,
  type ReadAnswer,
} from "./service.ts";
import { type AnyWait, isAwaited, Wait } from "./wait.ts";
import { type Commit, Session, ttlMs, urgentCall } from "./session.ts";
import { kindOfTable, mainTable, type WorkKind } from "./work_kinds.ts";

/** The default timeout of an operation, including retries, in ms. */
const defaultTimeoutMs = 10_000;
/** How long one member has to answer before another is asked, in ms. */
const attemptMs = 2000;
/** The timeout of an attempt that may be slow, while the leader is responsive, in ms. */
const slowMs = 60_000;
/**
 * The backoff of a request's first attempts. It is short, because an election usually ends soon.
 */
const electionPauses = { ...pauses, cap: 60 };
const electionAttempts = 12;
/** A larger batch of reads is split: answering it takes longer than an extra message. */
const manyReads = 128;

/** The dependencies of {@linkcode GroupClient}. */
export interface ClientSetup {
  readonly id: string;
  readonly host: Host;
  readonly services: Services;
  /** This node's id. */
  readonly node: string;
  /** True for this node, and for one that answers on a link. */
  hears(node: string): boolean;
  /** True for a node that has a link, healthy or not. */
  isLinked(node: string): boolean;
  /** Dials a node. */
  connect?: Peers["connect"];
  /** Returns a node's datacenter, if it is known. */
  datacenterOf?(node: string): string | undefined;
}

interface Read {
  readonly table: string;
  readonly key: string;
  readonly wait: Wait<TableView>;
}

/** A Raft client that sends coordination requests to the leader and retries them safely. */
export class GroupClient implements Coordination, AsyncDisposable {
  /** False: on disposal, the session is left to expire. */
  closesSession = true;
  readonly id: string;
  readonly route: LeaderRoute;
  readonly seen: SeenHistory;
  readonly deadlines: Deadlines;
  readonly #setup: ClientSetup;
  readonly #client: Client<typeof coordinationService>;
  readonly #closing = new AbortController();
  readonly #waits = new IntrusiveSet<AnyWait>();
  /** The reads requested in this turn of the event loop. */
  #reads: Read[] = [];
  /** The last known leader. */
  #leader: string | undefined;
  /** When a leader last proved its quorum by an answer, in monotonic ms. */
  #answeredAtMs = -Infinity;
  #isFindingLeader = false;
  #isCheckingLeader = false;
  /** For each leader, a controller that aborts when contact with it is lost. */
  readonly #contacts = new Map<string | undefined, AbortController>();
  readonly #feed: Feed;
  /**
   * Lock tables are watched on the leader: followers lag by some ms, during which a lock would be
   * idle.
   */
  readonly #lockFeed: Feed;
  /** The current session. */
  #session: Session | undefined;
  /**
   * The callers that wait for a session to open. A shared promise would retain those that gave up.
   */
  #opening: Map<AnyWait, (session: Session) => void> | undefined;

  constructor(setup: ClientSetup) {
    this.id = setup.id;
    this.#setup = setup;
    this.deadlines = new Deadlines(setup.host);
    this.route = new LeaderRoute({
      host: setup.host,
      connect: (node) => this.#connect(node, this.#closing.signal),
      hears: setup.hears,
      isLinked: setup.isLinked,
      probe: (node) => withoutCallContext(() => this.statusOf(node, this.#closing.signal)),
    });
    const direct = setup.services.client(coordinationService, { priority: "high" });
    this.#client = withForwarding(direct, () => this.route.forwarding!);
    this.seen = new SeenHistory(setup.host, () => {
      this.#feed.move();
      this.#lockFeed.move();
      void this.#checkLeaderInBackground();
    });
    this.#feed = new Feed(setup.host, this.seen, (input, signal, isAgain) => {
      this.#checkMayWatch(isAgain);
      return this.#client.changes(input, { signal });
    });
    this.#lockFeed = new Feed(setup.host, this.seen, (input, signal, isAgain) => {
      const leader = this.#leader;
      const node = isAgain || (leader && this.route.isLost(leader)) ? undefined : leader;
      this.#checkMayWatch(isAgain);
      return this.#client.changes(input, { signal, ...node && { node, attempts: 1 } });
    });
  }

  async commit(transaction: Transaction, options: CoordinationOptions = {}): Promise<CommitResult> {
    const fault = transactionFault(transaction);
    if (fault !== undefined) throw new MycnetError("invalid_argument", fault);
    const kind = kindOfTable(mainTable(transaction));
    const wait = this.#wait<CommitResult>(options, kind);
    this.submit({ transaction, kind, wait, sequence: 0 });
    return await wait.promise;
  }

  /** Queues a commit on the current session, or on the next one. */
  submit(commit: Commit): void {
    this.#withSession(commit.wait, (session) => session.add(commit));
  }

  /** Notes that a leader has proved its quorum. */
  noteAnswer(): void {
    this.#answeredAtMs = this.#setup.host.now();
  }

  /** True if the group has served other requests while this one has waited, and still does. */
  isServing({ sinceMs }: AnyWait): boolean {
    const { host, hears } = this.#setup;
    // A healthy group answers at least the session's renewals in this time.
    const recentMs = host.now() - ttlMs / 2;
    if (this.#answeredAtMs <= Math.max(sinceMs, recentMs)) return false;
    return this.#leader !== undefined && hears(this.#leader);
  }

  async lease(options: CoordinationOptions = {}): Promise<Lease> {
    const wait = this.#wait<Lease>(options);
    this.#withSession(wait, (session) => wait.answer(session));
    return await wait.promise;
  }

  async read(
    table: string,
    options: CoordinationOptions & TableQuery = {},
  ): Promise<TableView> {
    const { key, prefix, order, after, limit } = options;
    if (key === undefined) {
      const query = { prefix, order, after, limit };
      const list = (signal: AbortSignal) => this.#list(table, query, signal);
      return await this.#within(options, list, kindOfTable(table));
    }
    // It would fail the whole batch.
    const fault = nameFault(table, "table") ?? nameFault(key, "key");
    if (fault !== undefined) throw new MycnetError("invalid_argument", fault);
    const wait = this.#wait<TableView>(options, kindOfTable(table));
    if (this.#reads.push({ table, key, wait }) === 1) queueMicrotask(() => this.#sendReads());
    return await wait.promise;
  }

  async readTables(
    prefixes: readonly string[],
    onPinned: () => void,
    options: CoordinationOptions = {},
  ): Promise<TableView> {
    let pins = 0;
    const input = { table: prefixes[0], prefixes: [...prefixes] };
    const pinned = (): void => void (++pins === 1 && onPinned());
    const view = await this.#within(options, (signal) => this.#collect(input, signal, pinned));
    if (pins === 1 && view.isPinned) return view;
    throw new MycnetError("no_quorum", "the Raft leader changed during the read");
  }

  readChanges(
    table: string,
    from: number,
    options: CoordinationOptions = {},
  ): Promise<TableChange[] | undefined> {
    const read = (to: CallOptions) => readHistory(this.#client, table, from, to);
    return this.#within(options, (signal) => this.ask(read, signal));
  }

  async raiseRevision(floor: number, options: CoordinationOptions = {}): Promise<void> {
    const raise = (to: CallOptions) => this.#client.raise({ floor }, to);
    await this.#within(options, (signal) => this.ask(raise, signal, true));
  }

  async *watch(
    table: string,
    signal: AbortSignal,
    { key, prefix }: TableRange = {},
  ): AsyncGenerator<TableChanges, void, undefined> {
    const range = { key, prefix };
    const over = new AbortController();
    const ends = AbortSignal.any([signal, over.signal, this.#closing.signal]);
    const feed = table.startsWith("lock/") ? this.#lockFeed : this.#feed;
    try {
      while (!ends.aborted) {
        const view = await this.#view(table, range, ends);
        yield { kind: "view", ...view };
        for await (const it of feed.follow(table, range, view.revision, ends)) {
          yield { kind: "change", ...it };
        }
        await backOff(this.#setup.host, pauses, 0, ends);
      }
    } catch (error) {
      if (!ends.aborted) throw error;
    } finally {
      over.abort();
    }
  }

  /** Handles a full node that has stopped responding, without waiting for its link to time out. */
  lost(node: string): void {
    this.route.lost(node);
    this.#abortCallsTo(node);
    this.#abortCallsTo(undefined);
    if (node === this.#leader) this.#setLeader(undefined);
    this.#feed.move();
    this.#lockFeed.move();
  }

  /** A node has started or stopped offering the group's service, as one does that leaves the group. */
  offered(node: string, offers: boolean): void {
    if (!this.route.offered(node, offers)) return;
    this.#abortCallsTo(node);
    if (node === this.#leader) this.#setLeader(undefined);
  }

  /** The last link to a full node has ended. */
  disconnected(node: string): void {
    if (node === this.#leader) this.lost(node);
    else this.route.lost(node);
    // An old copy of that node may take its place, and a watch would only go quiet.
    if (this.#feed.isActive) void this.#checkLeaderInBackground();
  }

  async status(options: CoordinationOptions = {}): Promise<CoordinationStatus> {
    return await this.#within(options, async (signal) => {
      const ask = () => this.ask((to) => this.#client.status({}, to), signal);
      let status = await ask();
      if (status.leader !== undefined && status.leader !== this.#leader) {
        this.#setLeader(status.leader); // Only the leader knows who has caught up.
        status = await ask();
      }
      const { leader, term, members, group, recoveries } = status;
      const voters = members.filter((it) => it.votes);
      const alive = voters.filter((it) => it.isCaughtUp || it.node === leader).length;
      const datacenters = quorumByDatacenter(voters.map(({ node, isCaughtUp }) => ({
        node,
        datacenter: this.#setup.datacenterOf?.(node),
        isCaughtUp: isCaughtUp || node === leader,
      })));
      return {
        leader,
        term,
        ...(datacenters.length === 0 ? {} : { datacenters }),
        voters: voters.map(({ node }) => node),
        learners: members.filter((it) => !it.votes).map(({ node }) => node),
        spare: alive - (voters.length >> 1) - 1,
        history: { id: group, epoch: recoveries },
      };
    });
  }

  /** Returns the status of the Raft group as one member reports it. */
  async statusOf(node: string, signal: AbortSignal): Promise<GroupStatus> {
    await this.#connect(node, signal); // The call would dial a dead node until its timeout.
    return await this.#client.status({}, { node, signal, timeout: attemptMs });
  }

  /** Asks the leader to add this node's member to the group. */
  async join(member: number, group: string, signal: AbortSignal): Promise<boolean> {
    const { node } = this.#setup;
    return await this.ask((to) => this.#client.join({ member, node, group }, to), signal);
  }

  /**
   * Calls the leader, retrying until the signal aborts.
   * @param mayBeSlow true if the call waits for disks or is large. An attempt then continues while
   * the leader is responsive, even after the signal aborts: a retry would only lengthen the queue.
   * @throws the signal's reason, or an error that another member would return too.
   */
  async ask<T>(
    call: (to: CallOptions) => Promise<T>,
    signal: AbortSignal,
    mayBeSlow = false,
  ): Promise<T> {
    for (let failures = 0;; failures++) {
      signal.throwIfAborted();
      if (!this.route.mayCall(failures > 0)) {
        await this.#pause(failures, signal);
        continue;
      }
      const node = this.#leader;
      if (node === undefined) void this.#findLeader();
      const target = this.route.next(node, failures);
      if (target === undefined) {
        this.#setLeader(undefined);
        await this.#pause(failures, signal);
        continue;
      }
      const isHeard = node !== undefined && this.#setup.hears(node);
      const heard = mayBeSlow ? this.#contactSignal(isHeard ? node : undefined) : undefined;
      try {
        const timeout = mayBeSlow && isHeard ? slowMs : attemptMs;
        const to: GroupCallOptions = { signal: heard ?? signal, timeout, attempts: 1, ...target };
        // Renewals and batches are shared, so they must outlive the handler that started them.
        return await withoutCallContext(() => call(to));
      } catch (error) {
        signal.throwIfAborted();
        const isLed = isServiceError(coordinationService, error);
        if (!isLed && !heard?.aborted && !isTransient(error)) throw error;
        if (!isLed && node !== undefined && !this.#setup.hears(node)) this.route.lost(node);
        const leader = isLed && error.errorName === "not_leading" ? error.data.leader : undefined;
        if (leader !== undefined || node === this.#leader) this.#setLeader(leader);
        if (leader !== undefined && leader !== node) continue;
        this.route.failed();
        await this.#pause(failures, signal);
      }
    }
  }

  /** Reads keys from a leader. @throws `unavailable` if that leader is refused. */
  async #readKeys(keys: [string, string][], to: CallOptions): Promise<ReadAnswer> {
    const before = this.seen.latest;
    const answer = await this.#client.read(keys, to);
    this.seen.checkRead(before, answer.revision, answer.source);
    this.noteAnswer();
    return answer;
  }

  /** Reads any key, for its revision. @throws `unavailable` if the leader is refused. */
  async #checkLeader(to: CallOptions): Promise<void> {
    await this.#readKeys([[formatRecord.table, formatRecord.key]], to);
  }

  /** Asks until a leader is accepted, so that health is current without any request. */
  async #checkLeaderInBackground(): Promise<void> {
    if (this.#isCheckingLeader) return;
    this.#isCheckingLeader = true;
    // The node stops, or may not read. Its requests report that.
    await this.ask((to) => this.#checkLeader(to), this.#closing.signal).catch(() => {});
    this.#isCheckingLeader = false;
  }

  /** @throws `unavailable`, which a feed retries, without a link to a member or an accepted leader. */
  #checkMayWatch(isRetry: boolean): void {
    this.seen.throwIfRefused();
    if (!this.route.mayCall(isRetry)) {
      throw new CallError("unavailable", "no Raft member is linked");
    }
  }

  async #connect(node: string, signal: AbortSignal): Promise<void> {
    if (node === this.#setup.node || this.#setup.isLinked(node)) return;
    await withoutCallContext(() => this.#setup.connect?.(node, { signal, timeoutMs: attemptMs }));
  }

  async #pause(failures: number, signal: AbortSignal): Promise<void> {
    const schedule = failures < electionAttempts ? electionPauses : pauses;
    await backOff(this.#setup.host, schedule, failures, signal);
  }

  async [Symbol.asyncDispose](): Promise<void> {
    this.#closing.abort(new MycnetError("closed", "this node is stopping"));
    for (const wait of this.#waits) wait.fail(this.#closing.signal.reason);
    this.deadlines[Symbol.dispose]();
    for (const it of this.#contacts.values()) it.abort();
    const session = this.#session;
    if (session === undefined) return;
    session.end("this node is stopping"); // Before the group can grant its locks to other nodes.
    if (!this.closesSession) return;
    const late = new AbortController();
    using _timer = this.#setup.host.after(1000, () => late.abort());
    await this.ask((to) => this.#client.close({ session: session.id }, to), late.signal)
      .catch(() => {}); // The session will expire.
  }

  #setLeader(leader: string | undefined): void {
    if (leader === this.#leader) return;
    this.#leader = leader;
    this.#lockFeed.move();
    if (leader === undefined) return;
    for (const it of this.#contacts.keys()) {
      if (it !== undefined && it !== leader) this.#abortCallsTo(it);
    }
  }

  /** Aborts the slow calls that wait for a node. */
  #abortCallsTo(node: string | undefined): void {
    this.#contacts.get(node)?.abort();
    this.#contacts.delete(node);
  }

  /** Asks any member for the leader's id, because a response does not identify its sender. */
  async #findLeader(): Promise<void> {
    if (this.#isFindingLeader) return;
    this.#isFindingLeader = true;
    const to = { signal: this.#closing.signal, ...urgentCall };
    const status = await withoutCallContext(() => this.#client.status({}, to)).catch(() =>
      undefined
    );
    this.#setLeader(this.#leader ?? status?.leader);
    this.#isFindingLeader = false;
  }

  /**
   * Returns a signal that aborts when `node` (if undefined, any full node) is lost or this node
   * stops.
   */
  #contactSignal(node: string | undefined): AbortSignal {
    if (!this.#contacts.has(node)) this.#contacts.set(node, new AbortController());
    return this.#contacts.get(node)!.signal;
  }

  /**
   * Sends this turn's reads. A large batch is halved, so that client and leader work in parallel.
   */
  #sendReads(): void {
    const reads = this.#reads;
    this.#reads = [];
    if (reads.length > manyReads) void this.#readBatch(reads.splice(0, reads.length >> 1));
    void this.#readBatch(reads);
  }

  /** Sends reads until each one is answered or abandoned. */
  async #readBatch(reads: Read[]): Promise<void> {
    const askSome = async (to: CallOptions) => {
      reads = reads.filter(isAwaited);
      if (reads.length === 0) return;
      const keys = reads.slice(0, maxReads).map((it): [string, string] => [it.table, it.key]);
      const { revision, found, values } = await this.#readKeys(keys, to);
      let at = 0;
      reads.splice(0, found.length).forEach(({ table, key, wait }, i) => {
        const it = found[i];
        if (it === null) return wait.answer({ revision, entries: [] });
        const value = values.subarray(at, at += it[0]);
        const entry = { table, key, value, created: it[1], revision: it[2], session: it[3] };
        wait.answer({ revision, entries: [entry] });
      });
    };
    while (reads.length > 0) {
      try {
        await this.ask(askSome, this.#closing.signal, true);
      } catch (error) {
        // The policy refuses only the first key of a batch.
        const failed = reads.splice(0, codeOf(error) === "permission_denied" ? 1 : reads.length);
        for (const { wait } of failed) wait.fail(error);
      }
    }
  }

  /** Reads a range without a timeout. Single keys are read in batches, without a stream each. */
  async #view(table: string, range: TableRange, signal: AbortSignal): Promise<TableView> {
    const { key } = range;
    while (nameFault(key, "key") === undefined) {
      try {
        return await this.read(table, { key, signal });
      } catch (error) {
        if (codeOf(error) !== "no_quorum" && codeOf(error) !== "deadline_exceeded") throw error;
      }
    }
    return await this.#list(table, range, signal);
  }

  async #list(table: string, query: TableQuery, signal: AbortSignal): Promise<TableView> {
    const { revision, entries } = await this.#collect({ table, query }, signal);
    return { revision, entries };
  }

  #collect(
    input: { table: string; query?: TableQuery; prefixes?: string[] },
    signal: AbortSignal,
    onPinned?: () => void,
  ): Promise<TableView & { isPinned: boolean }> {
    const list = async (to: CallOptions) => {
      const over = new AbortController();
      using _asker = onAbort(signal, () => over.abort());
      using _leader = onAbort(to.signal!, () => over.abort());
      const view = { revision: 0, entries: [] as TableEntry[], isPinned: false };
      const before = this.seen.latest;
      for await (const piece of this.#client.list(input, { ...to, signal: over.signal })) {
        this.seen.checkRead(before, piece.revision, piece.source);
        if (piece.isPinned) onPinned?.();
        view.isPinned ||= piece.isPinned === true;
        view.revision = piece.revision;
        view.entries.push(...piece.entries);
      }
      return view;
    };
    return this.ask(list, signal, true);
  }

  /** Calls `go` with the current session, opening one first if necessary. */
  #withSession(wait: AnyWait, go: (session: Session) => void): void {
    if (this.#session?.signal.aborted === false) return go(this.#session);
    if (this.#opening === undefined) void this.#open(this.#opening = new Map());
    const waiting = this.#opening.set(wait, go);
    wait.failed = () => waiting.delete(wait);
  }

  async #open(waiting: ReadonlyMap<AnyWait, (session: Session) => void>): Promise<void> {
    const { host } = this.#setup;
    try {
      let session: Session;
      do {
        let sentMs = 0;
        const id = await this.ask(
          async (to) => {
            await this.#checkLeader(to);
            sentMs = host.now();
            return await this.#client.open({ ttlMs }, to);
          },
          this.#closing.signal,
          true,
        );
        this.#closing.signal.throwIfAborted();
        session = new Session(host, id, sentMs, this.#client, this);
      } while (session.signal.aborted);
      this.#session = session;
      session.signal.addEventListener("abort", () => this.#session = undefined, { once: true });
      for (const go of waiting.values()) go(session);
    } catch (error) {
      for (const wait of waiting.keys()) wait.fail(error);
    } finally {
      this.#opening = undefined;
    }
  }

  /**
   * Creates a wait that fails at the caller's timeout or signal. Throws if already aborted or
   * closed.
   */
  #wait<T>({ timeout, signal }: CoordinationOptions, kind: WorkKind = "runtime"): Wait<T> {
    const ms = timeout === undefined ? defaultTimeoutMs : parseDuration(timeout, "timeout");
    this.#closing.signal.throwIfAborted();
    signal?.throwIfAborted();
    const giveUp = () =>
      wait.fail(signal?.aborted ? signal.reason : this.#timedOut(wait, kind, ms));
    const deadline = this.deadlines.add(ms, giveUp);
    const listening = signal && onAbort(signal, giveUp);
    const wait: Wait<T> = new Wait(this.#setup.host.now(), ms, () => {
      deadline.cancel();
      listening?.[Symbol.dispose]();
      this.#waits.delete(wait);
    });
    this.#waits.add(wait);
    return wait;
  }

  /** Runs `work` with the caller's timeout and signal. */
  #within<T>(
    options: CoordinationOptions,
    work: (signal: AbortSignal) => Promise<T>,
    kind?: WorkKind,
  ): Promise<T> {
    const wait = this.#wait<T>(options, kind);
    const over = new AbortController();
    wait.failed = (reason) => over.abort(reason);
    work(over.signal).then((it) => wait.answer(it), (error) => wait.fail(error));
    return wait.promise;
  }

  #timedOut(wait: AnyWait, kind: WorkKind, ms: number): MycnetError {
    if (this.seen.problem !== undefined) {
      const message = `consensus timed out after ${ms} ms: ${this.seen.problem}`;
      return new MycnetError("no_quorum", message, { remedy: oldLeaderRemedy });
    }
    if (this.isServing(wait)) {
      const message = `timed out after ${ms} ms, while the Raft group answered other requests`;
      const remedy = "Check `mycnet status` for a full disk. Otherwise the network or the Raft " +
        "group is slow, so raise the timeout or send less.";
      // The runtime takes `no_quorum` for an unknown outcome, also of its locks, and tries again.
      if (kind !== "store") return new MycnetError("no_quorum", message, { remedy });
      return new CallError("deadline_exceeded", message, { remedy, mayHaveRun: true });
    }
    const who = this.#leader === undefined
      ? "no Raft leader is known"
      : `the Raft leader "${this.#leader}" is not responding`;
    return new MycnetError("no_quorum", `consensus timed out after ${ms} ms: ${who}`, {
      remedy: "Check `mycnet status` for missing full nodes. If a majority is permanently lost, " +
        "run `mycnet coordination recover`, or `mycnet coordination restore` if none is left. " +
        "If the cluster never had a Raft group, run `mycnet coordination bootstrap`, or " +
        "set plugins.raft.bootstrap on one full node.",
    });
  }
}
