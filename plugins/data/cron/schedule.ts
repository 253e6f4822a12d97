/** Computes the times of a cron pattern in a time zone. */
import { Cron } from "croner";
import { MycnetError, textOf } from "../../../core/mod.ts";

/** A pattern, or a nickname such as `@daily`. The library also takes single dates; jobs do not. */
const fields = /^@\w+$|^\S+(?: +\S+){4,5}$/;

/** The platform (ICU) takes many of these for an unexpected zone: BST is Bangladesh there. */
const abbreviation = /^[a-z]{3}$/i;
/** The names of three letters that IANA has. */
const shortZones = /^(?:UTC|UCT|GMT|CET|EET|MET|WET|EST|MST|HST|PRC|ROC|ROK)$/i;

/** @throws for a name that the platform accepts, but that is not in the IANA database. */
function checkTimeZone(timeZone: string): void {
  const isAbbreviation = abbreviation.test(timeZone) && !shortZones.test(timeZone);
  if (!isAbbreviation && !/^SystemV\//i.test(timeZone)) return;
  throw new Error(`timeZone: "${timeZone}" is not an IANA time zone, such as "Europe/London"`);
}

/**
 * The times of a job, in ms since 1970. The library's `nextRun` and `previousRuns` read the machine's
 * clock, which a simulation forbids, only to pass it to the two methods that are called here; its
 * version is pinned.
 */
export class Schedule {
  /** True for a pattern that matches no date, such as February 30. */
  readonly isEmpty: boolean;
  readonly #cron: Cron;
  /** The latest result of `after`, which holds from `from` to `next`. Time zone lookups are slow. */
  #cached: { readonly from: number; readonly next: number } = { from: Infinity, next: Infinity };

  /** @throws `invalid_argument` for an invalid pattern or time zone. */
  constructor(pattern: string, timeZone: string) {
    try {
      checkTimeZone(timeZone);
      const spaced = pattern.trim().replaceAll("\t", " ");
      if (!fields.test(spaced)) {
        throw new Error(`${JSON.stringify(pattern)} must have five or six fields`);
      }
      this.#cron = new Cron(spaced, {
        timezone: timeZone,
        paused: true,
        mode: "5-or-6-parts",
        // Lists and ranges are fixed times of day too: each runs once when the clocks change.
        fixedTimeRule: "no-wildcard",
      });
      this.isEmpty = this.after(0) === undefined; // Also validates the time zone.
    } catch (error) {
      const message = `cron: ${textOf(error).replace(/^CronPattern: /, "")}`;
      throw new MycnetError("invalid_argument", message, {
        cause: error,
        remedy: 'Use five fields, e.g. "0 3 * * *" for 03:00 daily, and a valid IANA time zone.',
      });
    }
  }

  /** The first time after `ms`. */
  after(ms: number): number | undefined {
    if (ms < this.#cached.from || ms >= this.#cached.next) {
      const next = this.#cron["_nextTarget"](new Date(ms), new Date(ms));
      this.#cached = { from: ms, next: next?.getTime() ?? Infinity };
    }
    return this.#cached.next === Infinity ? undefined : this.#cached.next;
  }

  /** The last time up to `nowMs`, if it is after `afterMs`. */
  latest(afterMs: number, nowMs: number): number | undefined {
    const first = this.after(afterMs);
    if (first === undefined || first > nowMs) return undefined;
    const nextSecond = new Date(nowMs - nowMs % 1000 + 1000);
    const last = this.#cron["_previousTarget"](nextSecond, new Date(nowMs))?.getTime() ?? first;
    return last <= nowMs ? Math.max(first, last) : first;
  }
}
