/**
 * The rules by which sessions expire, as pure functions of a record.
 *
 * A session's life ends `afterMs` after the `usedAt` of its record. `from` says which event sets
 * `usedAt`. A touch is the write by which a read advances it.
 */
import type { SessionRecord } from "@mycnet/protocols/sessions";
import { parseDuration, type SessionDefinition } from "../../../../core/mod.ts";
import { isRepeating } from "./timer_rules.ts";

/** A read touches a session only once in this fraction of `expireAfter`, to save writes. */
export const touchFraction = 0.1;

/** A type's `expireAfter` and `expireFrom`. */
export interface ExpiryRule {
  /** Infinite if sessions never expire. */
  readonly afterMs: number;
  readonly from: NonNullable<SessionDefinition["session"]["expireFrom"]>;
}

/** A rule with the time at which it took effect. Older sessions count as last used at that time. */
export interface DatedRule extends ExpiryRule {
  /** Wall-clock time. If it is 0, a session that was stored without a rule never expires. */
  readonly since: number;
}

/** The rule of a type without `expireAfter`. */
export const noExpiry: ExpiryRule = { afterMs: Infinity, from: "lastCall" };

/** Returns the rule that a definition declares. */
export function declaredRule({ session }: SessionDefinition): ExpiryRule {
  const { expireAfter, expireFrom = "lastCall" } = session;
  if (expireAfter === undefined) return noExpiry;
  return { afterMs: parseDuration(expireAfter), from: expireFrom };
}

/** True if two rules give every session the same life. */
export function isSameRule(a: ExpiryRule, b: ExpiryRule): boolean {
  return a.afterMs === b.afterMs && a.from === b.from;
}

/**
 * Returns a rule under which no session expires earlier than under either of two rules. Rules that
 * count from different events cannot be compared, so the result is then no expiry.
 */
export function longerRule(a: ExpiryRule, b: ExpiryRule): ExpiryRule {
  if (a.from !== b.from) return noExpiry;
  return { afterMs: Math.max(a.afterMs, b.afterMs), from: a.from };
}

/** Tells when the sessions of a shard expire. */
export class Lifetime {
  readonly rule: DatedRule;
  /** The rule that this one has replaced. A shorter rule must not extend a life that was ending. */
  readonly earlier: DatedRule | undefined;

  constructor(rule: DatedRule, earlier?: DatedRule) {
    this.rule = rule;
    this.earlier = earlier;
  }

  /** Returns the wall-clock time at which the rule ends a session's life, or `Infinity`. */
  endOf({ usedAt }: Pick<SessionRecord, "usedAt">): number {
    const end = endUnder(this.rule, usedAt);
    const { earlier } = this;
    if (earlier === undefined || usedAt >= this.rule.since) return end;
    return Math.min(end, endUnder(earlier, usedAt));
  }

  /** Returns the time at which a session is deleted, which is never before its timers have run. */
  deletionOf(record: SessionRecord): number {
    return record.timers.every(isRepeating) ? this.endOf(record) : Infinity;
  }

  /**
   * True if a session has expired under a rule that does not count reads. It may still be stored.
   */
  hasEnded(record: SessionRecord, time: number): boolean {
    const { from } = this.rule;
    if (from === "lastCall") return false;
    return (from === "creation" ? this.endOf(record) : this.deletionOf(record)) <= time;
  }
}

function endUnder({ afterMs, from, since }: DatedRule, usedAt: number): number {
  const start = Math.max(usedAt, since);
  // `usedAt` may lag behind the last read by this fraction.
  const slack = from === "lastCall" ? touchFraction : 0;
  return start === 0 ? Infinity : start + afterMs * (1 + slack);
}
