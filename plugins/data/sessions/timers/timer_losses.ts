/**
 * Finds and parks timers that kill their process (plugins/shared/calls/suspects.ts).
 *
 * Such a timer is still due on the next primary, and would crash every host in turn. So each timer
 * has a count of losses: the processes that died while it ran. A dead process cannot count, so a
 * suspect raises the count in the log before it runs, and its outcome erases it. A timer with too
 * many losses in a row is parked: it does not run until an operator retries it.
 *
 * Recording costs a commit, so only the timers that may have run during a crash do it: those that
 * were due when this node became the primary, or had failed shortly before.
 *
 * After `recordStart`, one of these follows:
 *
 * | the run                        | the recorded loss                                  |
 * |--------------------------------|----------------------------------------------------|
 * | crashes the process            | stays                                              |
 * | stores an outcome              | is overwritten by that                             |
 * | is given up, as for a move     | is taken back by `revokeStart`                     |
 * | times out, but goes on running | is stored again by `keepStart`, until `eraseAfter` |
 */
import type { StoredTimer } from "@mycnet/protocols/sessions";
import { raceTimeout } from "../../../../core/mod.ts";
import { lossesIfLost, lossLimits, type Suspect } from "../../../shared/calls/suspects.ts";
import type { SessionType } from "../handlers/session_type.ts";
import { latestMs, timerBackoff } from "../handlers/timer_rules.ts";
import { isParked, type Losses, lossesOf, withLosses } from "../../shards/rows/stored_timers.ts";
import type { Term } from "../../shards/term/term.ts";

/** How long a handler that has timed out is blamed for a crash, in ms. */
const overrunMs = 60_000;
/** The number of parked timers that a primary remembers for health. */
const maxRemembered = 1000;

/**
 * The losses of one shard's timers. Unless a method says otherwise, call it with the key's lock.
 */
export class TimerLosses {
  readonly #type: SessionType;
  readonly #term: Term;
  /**
   * When this node became the primary, by the wall clock. `-Infinity` if no crash preceded that, so
   * that no timer is suspected for its due time.
   */
  readonly #crashTime: number;
  /** The keys that had a parked timer when they were last due. */
  readonly #parkedKeys = new Set<string>();

  constructor(type: SessionType, term: Term) {
    this.#type = type;
    this.#term = term;
    this.#crashTime = term.mayFollowCrash ? type.host.wallTime() : -Infinity;
  }

  /** True if a timer is parked. It needs no lock. */
  get hasParked(): boolean {
    for (const key of this.#parkedKeys) {
      if (this.#term.recordOf(key)?.timers.some(isParked)) return true;
      this.#parkedKeys.delete(key);
    }
    return false;
  }

  /** Remembers a due session with parked timers, for the health report. */
  noteParked(key: string, timers: readonly StoredTimer[]): void {
    if (timers.some(isParked) && this.#parkedKeys.size < maxRemembered) this.#parkedKeys.add(key);
  }

  /** True if a timer must record its start. */
  mustRecord(timer: StoredTimer): boolean {
    const { due, failures } = timer;
    // A retry may be due up to one backoff after the crash, while its earlier handler still ran.
    const latestDue = this.#crashTime + (failures > 0 ? timerBackoff.cap : 0);
    return lossesOf(timer) !== undefined || due <= latestDue;
  }

  /**
   * Commits one more loss before a run, which stays if the run crashes. Its outcome overwrites it.
   */
  async recordStart(key: string, timer: StoredTimer, state: Losses["state"]): Promise<void> {
    this.#store(key, timer, { count: lossesIfLost(lossesOf(timer)?.count), state });
    await this.#term.answer(null);
  }

  /** Takes back a recorded start whose run has no outcome, such as one given up for a move. */
  revokeStart(key: string, timer: StoredTimer): void {
    this.#tryStore(key, timer, lossesOf(timer));
  }

  /**
   * Returns a timer as a suspect.
   * @param isRunning is true while its run has the key's lock.
   */
  suspectOf(key: string, timer: StoredTimer, isRunning: () => boolean): Suspect {
    return {
      label: `a timer of "${this.#type.name}"`,
      recordWaiting: async (isWaiting) => {
        if (isRunning()) await this.recordStart(key, timer, isWaiting ? "waiting" : "running");
      },
    };
  }

  /** Keeps the start of a failed run on record, because its handler has not ended. */
  keepStart(key: string, timer: StoredTimer): void {
    this.#tryStore(key, timer, { count: lossesIfLost(lossesOf(timer)?.count), state: "running" });
  }

  /** Erases what `keepStart` has stored, once the handler has ended. It takes the lock itself. */
  async eraseAfter(key: string, timer: StoredTimer, handler: Promise<unknown>): Promise<void> {
    const { handlers, locks } = this.#term;
    const closed = Promise.withResolvers<unknown>();
    // Counts as a running handler. `closed` ends the wait if the shard gives such handlers up.
    const work = { readOnly: true, isSynchronous: false, recentMs: 0 };
    using _running = handlers.track(work, closed.resolve);
    const ended = Promise.race([handler.catch(() => {}), closed.promise]);
    await raceTimeout(this.#type.host, overrunMs, ended, () => {});
    await locks.acquire(key);
    this.#tryStore(key, timer, undefined);
    locks.release(key);
  }

  /** Stops a timer that keeps killing its host. It is never due again. */
  park(key: string, timer: StoredTimer): void {
    const { host, name: type } = this.#type;
    const { count } = lossesOf(timer)!;
    this.#store(key, timer, { count, state: "parked" }, latestMs);
    this.noteParked(key, this.#term.recordOf(key)!.timers);
    host.log.error("A session timer keeps killing its host, and is parked", {
      type,
      key,
      timer: timer.name,
      losses: count,
      remedy: "Fix its handler, and run `mycnet sessions retry <type> <key>`.",
    });
  }

  /** Has a session's parked timers run again, each alone. Returns their names. */
  retry(key: string): string[] {
    const parked = this.#term.recordOf(key)?.timers.filter(isParked) ?? [];
    const time = Math.floor(this.#type.host.wallTime());
    for (const it of parked) {
      this.#store(key, it, { count: lossLimits.alone, state: "running" }, time);
    }
    this.#parkedKeys.delete(key);
    return parked.map((it) => it.name);
  }

  /** Changes the stored timer of that name, if there still is one. */
  #store(key: string, { name }: StoredTimer, losses: Losses | undefined, due?: number): void {
    const record = this.#term.recordOf(key);
    if (record === undefined) return;
    const timers = record.timers.map((it) => it.name === name ? withLosses(it, losses, due) : it);
    this.#term.write([this.#type.write(key, { ...record, timers })]);
  }

  #tryStore(key: string, timer: StoredTimer, losses: Losses | undefined): void {
    try {
      this.#store(key, timer, losses);
    } catch {
      // This node is no longer the primary, so the run counts as lost.
    }
  }
}
