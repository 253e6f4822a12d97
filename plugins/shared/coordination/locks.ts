/**
 * Fair distributed locks.
 *
 * A lock is a table, in which each contender writes a record bound to its node's lease. The oldest
 * record holds the lock, so an uncontended lock takes one write, and other contenders wait in order
 * (lock_queue.ts). A dead node's records disappear with its lease.
 *
 * A process can be paused between checking `held` and acting. Each holder therefore gets an epoch,
 * a fencing token higher than all earlier ones, for receivers to check.
 */
import { decode, encode } from "@mycnet/protocols/codec";
import { isRecord } from "@mycnet/protocols/identity";
import {
  abortSafely,
  anySignal,
  codeOf,
  type Coordination,
  errorFields,
  type Fence,
  type Host,
  type Lease,
  type Lock,
  type LockOptions,
  MycnetError,
  orAborted,
  parseDuration,
  retry,
  type TableComparison,
  type TableEntry,
  textOf,
  tookOver,
} from "../../../core/mod.ts";
import { hasWaiters, waitForTurn } from "./lock_queue.ts";
import { tryDecode } from "../encoding/decoding.ts";
import { checkLockName, lockTable } from "./names.ts";

export interface LockSetup {
  readonly host: Host;
  readonly engine: Coordination;
  /** The node's id, which others see as the holder. */
  readonly owner: string;
  /** The prefix of the table name. Default `lock/`. */
  readonly prefix?: string;
}

/** The backoff between attempts to delete a record. */
const retries = { initial: 100, cap: 5000, least: 0.5 };

/**
 * The minimum and default coordination timeouts, in ms. A short `wait` must not fail a slow commit.
 */
const [leastAnswerMs, usualAnswerMs] = [2000, 10_000];

/** The retry delay while a recovered group grants no locks, in ms. */
const recoveryRetryMs = 500;

/** Signals that the wait timed out. The caller gets an error that names the holder instead. */
const tooLate = new Error("timed out waiting for the lock");

/** The locks that this process holds, by lease and table. */
const ownLocks = new WeakMap<Lease, Map<string, { hasWarned: boolean }>>();

const notReentrant = "Locks are not reentrant. If the caller already holds this lock, pass it " +
  "down instead of taking it again. Otherwise another task on this node holds it.";

/**
 * Acquires a lock.
 * @throws `lock_held`, naming the holder, if the wait times out; `no_quorum`; `invalid_argument`;
 * the signal's reason.
 */
export async function takeLock(
  setup: LockSetup,
  name: string,
  { wait, signal }: LockOptions = {},
): Promise<Lock> {
  const { host, engine, owner, prefix = "lock/" } = setup;
  checkLockName(name);
  const waitMs = wait === undefined ? Infinity : parseDuration(wait, "wait");
  const table = lockTable(prefix, name);
  const key = host.id();
  const mine = { table, key, value: encode({ node: owner, since: host.wallTime() }), bound: true };
  const lateMs = host.now() + waitMs;
  /** Runs a wait with the remaining timeout. A free lock needs no timer or signal. */
  const waitInQueue = async <T>(work: (signal: AbortSignal) => Promise<T>): Promise<T> => {
    const late = new AbortController();
    const leftMs = Math.max(0, lateMs - host.now());
    using _timer = Number.isFinite(leftMs)
      ? host.after(leftMs, () => late.abort(tooLate))
      : undefined;
    try {
      return await work(anySignal(signal, late.signal));
    } finally {
      late.abort(tooLate); // A combined signal is retained until one of its sources aborts.
    }
  };
  const untilMs = host.now() + (waitMs || Infinity);
  const inTime = () => {
    const leftMs = Math.ceil(untilMs - host.now());
    return { signal, timeout: Math.min(usualAnswerMs, Math.max(leastAnswerMs, leftMs)) };
  };
  let mayBeWritten = false;
  let ownLease: Lease | undefined;
  try {
    while (true) {
      // Get the lease first: if that fails, there is no record to delete.
      ownLease = await engine.lease(inTime());
      const mayHaveBeenWritten: boolean = mayBeWritten;
      mayBeWritten = true;
      const free = { if: [{ table, revision: 0 }], then: [mine], else: waitMs === 0 ? [] : [mine] };
      // Behind another waiter the lock cannot be free, and etcd reads the whole queue to compare.
      const isQueued = waitMs > 0 && hasWaiters(engine, table);
      const written = await engine.commit(isQueued ? { then: [mine] } : free, inTime()).catch(
        (error) => {
          // Both errors are transient after a recovery.
          if (waitMs === 0 || !["lock_held", "lease_lost"].includes(codeOf(error) ?? "")) {
            throw error;
          }
        },
      );
      if (written === undefined) {
        await waitInQueue((signal) => host.sleep(recoveryRetryMs, signal));
        continue;
      }
      const { held, revision, lease } = written;
      if (!held && waitMs === 0) {
        mayBeWritten = mayHaveBeenWritten;
        throw await heldBy(setup, name, table, lease);
      }
      const entry = held && !isQueued
        ? { created: revision, revision }
        : await waitInQueue((signal) => turn(setup, { table, key, revision }, lease, signal));
      // After a process pause, the lease may have expired since the response.
      if (entry === undefined || !lease.held) continue;
      const record = { table, key, revision: entry.revision };
      return new HeldLock(setup, name, entry.created, record, lease);
    }
  } catch (error) {
    if (mayBeWritten) void deleteRecord(setup, { table, key });
    if (error === tooLate) throw await heldBy(setup, name, table, ownLease);
    if (signal?.aborted && prefix === "lock/") warnIfOwn(host, name, table, ownLease);
    throw error;
  }
}

/** Waits until a record is the oldest of its table. @returns undefined if it or its lease is gone. */
async function turn(
  { host, engine }: LockSetup,
  record: Required<TableComparison>,
  lease: Lease,
  signal: AbortSignal,
): Promise<TableEntry | undefined> {
  try {
    const ended = AbortSignal.any([signal, lease.signal]);
    return await waitForTurn(engine, record, ended, (previous) => reportTakeover(host, previous));
  } catch (error) {
    signal.throwIfAborted();
    if (lease.signal.aborted) return undefined;
    throw error;
  }
}

/** A release and an expired lease both delete the previous holder's record, so the cause is unknown. */
function reportTakeover(host: Host, { table, value }: TableEntry): void {
  const holder = tryDecode(value); // Any node can write to the table.
  if (!isRecord(holder) || typeof holder.node !== "string") return;
  host.emit(tookOver, {
    from: holder.node,
    kind: table.startsWith("lock/") ? "locks" : "leaderships",
    name: table.slice(table.indexOf("/") + 1),
    tentative: true,
    heldSince: typeof holder.since === "number" ? holder.since : undefined,
  });
}

/** The error for a wait that failed. It names the holder, if that can be read. */
async function heldBy(
  { engine, owner }: LockSetup,
  name: string,
  table: string,
  lease: Lease | undefined,
): Promise<MycnetError> {
  if (lease?.held && ownLocks.get(lease)?.has(table)) {
    const message = `the lock "${name}" is held by "${owner}", which is this node`;
    return new MycnetError("lock_held", message, { remedy: notReentrant });
  }
  const holder = await engine.read(table, { limit: 1, timeout: 1000 })
    .then(({ entries: [first] }) => first && decode(first.value))
    .catch(() => undefined);
  const by = isRecord(holder) ? `held by "${textOf(holder.node)}"` : "not available";
  return new MycnetError("lock_held", `the lock "${name}" is ${by}`);
}

/** An aborted wait throws the caller's own reason, so this hint is logged, once for each holder. */
function warnIfOwn(host: Host, name: string, table: string, lease: Lease | undefined): void {
  const own = lease && ownLocks.get(lease)?.get(table);
  if (own === undefined || own.hasWarned) return;
  own.hasWarned = true;
  const fields = { lock: name, remedy: notReentrant };
  host.log.warn("Aborted waiting for a lock that this node already holds", fields);
}

/** Deletes a record, and retries until it succeeds or the lease ends. */
async function deleteRecord(
  { host, engine }: LockSetup,
  { table, key }: Pick<TableEntry, "table" | "key">,
): Promise<void> {
  const shouldRetry = (error: unknown): boolean => {
    // The record is deleted with its lease.
    if (codeOf(error) === "closed" || codeOf(error) === "lease_lost") return false;
    if (codeOf(error) === "permission_denied") return false; // It was never written.
    host.log.debug("Cannot release a lock yet", { table, ...errorFields(error) });
    return true;
  };
  const remove = () => engine.commit({ then: [{ table, key }] });
  await retry({ host, backoff: retries, shouldRetry }, remove).catch(() => {});
}

class HeldLock implements Lock {
  readonly name: string;
  /** The revision at which the record was created. It may have been rewritten for a new lease. */
  readonly epoch: number;
  readonly record: Required<TableComparison>;
  readonly #setup: LockSetup;
  readonly #lease: Lease;
  /** Created on demand, because most holders never read the signal. */
  #over: AbortController | undefined;
  readonly #lost = () => this.#end();
  #isReleased = false;
  #released: Promise<void> | undefined;

  constructor(
    setup: LockSetup,
    name: string,
    epoch: number,
    record: Required<TableComparison>,
    lease: Lease,
  ) {
    this.#setup = setup;
    this.#lease = lease;
    this.name = name;
    this.epoch = epoch;
    this.record = record;
    ownLocks.set(lease, (ownLocks.get(lease) ?? new Map()).set(record.table, { hasWarned: false }));
  }

  get fence(): Fence {
    return { affinity: this.record.table, fencingEpoch: this.epoch };
  }

  get held(): boolean {
    return !this.#isReleased && this.#lease.held;
  }

  get signal(): AbortSignal {
    if (this.#over === undefined) {
      this.#over = new AbortController();
      if (this.#isReleased || this.#lease.signal.aborted) this.#end();
      else this.#lease.signal.addEventListener("abort", this.#lost, { once: true });
    }
    return this.#over.signal;
  }

  release(): Promise<void> {
    return this.#released ??= this.#release();
  }

  [Symbol.asyncDispose](): Promise<void> {
    return this.release();
  }

  async #release(): Promise<void> {
    if (this.#lease.signal.aborted) return;
    this.#isReleased = true;
    ownLocks.get(this.#lease)?.delete(this.record.table);
    this.#end();
    // The lock also ends with its lease.
    await orAborted(deleteRecord(this.#setup, this.record), this.#lease.signal).catch(() => {});
  }

  #end(): void {
    if (this.#over === undefined) return;
    const { signal } = this.#lease;
    signal.removeEventListener("abort", this.#lost);
    const reason = this.#isReleased
      ? new MycnetError("aborted", `the lock "${this.name}" was released`)
      : signal.reason;
    const { log } = this.#setup.host;
    abortSafely(this.#over, reason, (error) => {
      log.error("A lock's abort listener threw", {
        lock: this.name,
        ...errorFields(error),
      });
    });
  }
}
