/** Deletes the keys whose time to live has passed. One elected node does it for the cluster. */
import {
  backOff,
  type Coordination,
  type Deadline,
  Deadlines,
  errorFields,
  type Host,
  RateLimitedLogger,
  type TableEntry,
} from "../../../core/mod.ts";
import { joinElection } from "../../shared/coordination/elections.ts";
import {
  decodeExpiry,
  type Expiry,
  expiryTable,
} from "../../shared/coordination/expiry_records.ts";
import type { LockSetup } from "../../shared/coordination/locks.ts";
import type { ExpiryClock } from "./expired_keys.ts";
import { StaleExpiries } from "./stale_expiries.ts";

/** Deletions in flight. */
const concurrency = 128;
/** The wall clock is read again at least this often, in ms, in case it was corrected. */
const recheckMs = 60_000;
/** The delay while this node's clock is being compared with the others, in ms. */
const confirmMs = 100;
const retries = { initial: 500, cap: 10_000, least: 0.5 };

/**
 * Makes this node a candidate for deleting expired keys. Until a key with a `ttl` exists it only
 * watches, and writes nothing.
 */
export function sweepExpiredKeys(setup: LockSetup, clock: ExpiryClock): AsyncDisposable {
  const { host, engine } = setup;
  const stopping = new AbortController();
  const { signal } = stopping;
  const candidacy = (async () => {
    for (let failures = 0; !signal.aborted; failures++) {
      if (await anyExpiry(engine, signal).catch(() => false) && !signal.aborted) {
        return joinElection(setup, "mycnet.expiry", (it) => sweep(setup, clock, it.signal));
      }
      await backOff(host, retries, failures, signal);
    }
  })();
  return {
    async [Symbol.asyncDispose](): Promise<void> {
      stopping.abort();
      await (await candidacy)?.[Symbol.asyncDispose]();
    },
  };
}

/** Waits until the expiry table has a record, without loading a large one. */
async function anyExpiry(engine: Coordination, signal: AbortSignal): Promise<boolean> {
  const { entries } = await engine.read(expiryTable, { order: "key", limit: 1, signal });
  if (entries.length > 0) return true;
  for await (const news of engine.watch(expiryTable, signal)) {
    if (news.entries.length > 0) return true;
  }
  return false;
}

async function sweep(
  { host, engine }: LockSetup,
  clock: ExpiryClock,
  signal: AbortSignal,
): Promise<void> {
  using sweeper = new Sweeper(host, clock, engine, signal);
  for await (const { kind, entries } of engine.watch(expiryTable, signal)) {
    if (kind === "view") sweeper.clear();
    for (const entry of entries) {
      sweeper.forget(entry.key);
      if (entry.value !== undefined) sweeper.schedule(entry);
    }
  }
}

interface Pending {
  readonly record: Pick<TableEntry, "table" | "key" | "revision">;
  readonly expiry: Expiry;
  deadline?: Deadline;
  failures: number;
}

/** Holds one timer for each expiry record, so the table's size limit bounds it. */
class Sweeper implements Disposable {
  readonly #clock: ExpiryClock;
  readonly #engine: Coordination;
  readonly #signal: AbortSignal;
  readonly #log: RateLimitedLogger;
  readonly #deadlines: Deadlines;
  readonly #pending = new Map<string, Pending>();
  readonly #due = new Set<Pending>();
  readonly #stale: StaleExpiries;
  #workers = 0;

  constructor(host: Host, clock: ExpiryClock, engine: Coordination, signal: AbortSignal) {
    this.#clock = clock;
    this.#engine = engine;
    this.#signal = signal;
    this.#log = new RateLimitedLogger(host);
    this.#deadlines = new Deadlines(host);
    this.#stale = new StaleExpiries(host, engine);
  }

  schedule({ table, key, revision, value }: TableEntry): void {
    const expiry = decodeExpiry(value);
    if (expiry === undefined) return;
    const pending = { record: { table, key, revision }, expiry, failures: 0 };
    this.#pending.set(key, pending);
    this.#stale.add(expiry.table, expiry.key, revision);
    this.#check(pending);
  }

  forget(key: string): void {
    const pending = this.#pending.get(key);
    if (pending === undefined) return;
    pending.deadline?.cancel();
    this.#pending.delete(key);
    this.#stale.delete(pending.expiry.table, pending.expiry.key);
    this.#due.delete(pending);
  }

  clear(): void {
    for (const key of this.#pending.keys()) this.forget(key);
  }

  [Symbol.dispose](): void {
    this.clear();
    this.#stale[Symbol.dispose]();
    this.#deadlines[Symbol.dispose]();
  }

  #check(pending: Pending): void {
    const leftMs = pending.expiry.at - this.#clock.agreedTime();
    if (leftMs > 0) return this.#checkAfter(pending, Math.min(leftMs, recheckMs));
    if (!this.#clock.confirm()) return this.#checkAfter(pending, confirmMs);
    this.#due.add(pending);
    if (this.#workers < concurrency) void this.#work();
  }

  #checkAfter(pending: Pending, ms: number): void {
    pending.deadline = this.#deadlines.add(ms, () => this.#check(pending));
  }

  async #work(): Promise<void> {
    this.#workers++;
    for (const pending of this.#due) {
      this.#due.delete(pending);
      try {
        await this.#expire(pending);
      } catch (error) {
        if (this.#signal.aborted || this.#pending.get(pending.record.key) !== pending) continue;
        const { table, key } = pending.expiry;
        this.#log.say("warn", "Failed to delete an expired key; retrying", {
          table,
          key,
          ...errorFields(error),
        });
        this.#checkAfter(pending, Math.min(retries.cap, retries.initial * 2 ** pending.failures++));
      }
    }
    this.#workers--;
  }

  async #expire({ record, expiry: { table, key } }: Pending): Promise<void> {
    const options = { signal: this.#signal };
    const removal = { table: record.table, key: record.key };
    const { held } = await this.#engine.commit({
      if: [record, { table, key, revision: record.revision }],
      then: [removal, { table, key }],
    }, options);
    // The key was written again or deleted, so only the record goes, unless that is new too.
    if (!held) await this.#engine.commit({ if: [record], then: [removal] }, options);
  }
}
