/**
 * The local reads of one log that cannot be answered yet (see local_reads.ts). A read waits for the
 * other members to confirm this copy in a round, or for the copy to apply entries.
 */
import type { LocalRead } from "@mycnet/protocols/replication";
import { type Host, type Timer, withoutCallContext } from "../../../../core/mod.ts";

/** After waiting this long for a commit, a read is left to the primary, in ms. */
const entryWaitMs = 25;
/** How long a read waits for the other members, in ms. A question or an answer may be lost. */
const roundWaitMs = 1000;

/** Reads that wait for the same things. */
interface Waiter extends PromiseWithResolvers<boolean> {
  readonly read: LocalRead;
  readonly sinceMs: number;
}

/** The dependencies of {@linkcode WaitingReads}. */
export interface WaitingDependencies {
  readonly host: Host;
  /** Tells whether this copy may answer a read now, later, or not at all. */
  outcomeOf(read: LocalRead): "current" | "waiting" | "refused";
  appliedOf(shard: number): number;
}

/** Resolves each read with true once it is current, or with false if it is refused or late. */
export class WaitingReads implements Disposable {
  readonly #dependencies: WaitingDependencies;
  /** By shard. A shard without waiters has no entry. */
  readonly #waiters = new Map<number, Waiter[]>();
  #timer: Timer | undefined;

  constructor(dependencies: WaitingDependencies) {
    this.#dependencies = dependencies;
  }

  /** The shards that have waiting reads. */
  get shards(): Iterable<number> {
    return this.#waiters.keys();
  }

  has(shard: number): boolean {
    return this.#waiters.has(shard);
  }

  add(read: LocalRead, nowMs: number): Promise<boolean> {
    const waiters = this.#waiters.getOrInsertComputed(read.shard, () => []);
    const last = waiters.at(-1);
    if (last !== undefined && isSame(last.read, read)) return last.promise;
    const waiter = { read, sinceMs: nowMs, ...Promise.withResolvers<boolean>() };
    waiters.push(waiter);
    this.#watchTime();
    return waiter.promise;
  }

  /** Resolves the reads of a shard that need not wait any longer. */
  settle(shard: number, isLate: (waiter: Waiter) => boolean = () => false): void {
    const waiters = this.#waiters.get(shard);
    if (waiters === undefined) return;
    const left: Waiter[] = [];
    for (const waiter of waiters) {
      const outcome = this.#dependencies.outcomeOf(waiter.read);
      if (outcome === "waiting" && !isLate(waiter)) left.push(waiter);
      else waiter.resolve(outcome === "current");
    }
    if (left.length > 0) this.#waiters.set(shard, left);
    else this.#waiters.delete(shard);
  }

  settleAll(isLate?: (waiter: Waiter) => boolean): void {
    for (const shard of this.#waiters.keys()) this.settle(shard, isLate);
  }

  [Symbol.dispose](): void {
    this.#timer?.[Symbol.dispose]();
    for (const waiter of [...this.#waiters.values()].flat()) waiter.resolve(false);
    this.#waiters.clear();
  }

  #watchTime(): void {
    const { host } = this.#dependencies;
    this.#timer ??= withoutCallContext(() => host.after(entryWaitMs, () => this.#giveUpLate()));
  }

  #giveUpLate(): void {
    const { host, appliedOf } = this.#dependencies;
    const nowMs = host.now();
    this.#timer = undefined;
    this.settleAll(({ read, sinceMs }) => {
      const lacksEntries = appliedOf(read.shard) < read.sequence;
      return nowMs - sinceMs >= (lacksEntries ? entryWaitMs : roundWaitMs);
    });
    if (this.#waiters.size > 0) this.#watchTime();
  }
}

function isSame(a: LocalRead, b: LocalRead): boolean {
  return a.version === b.version && a.round === b.round && a.sequence === b.sequence;
}
