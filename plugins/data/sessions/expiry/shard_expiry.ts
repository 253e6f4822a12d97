/**
 * Keeps the expiry rule that is in force on a shard, and deletes sessions by it.
 *
 * If each primary followed its own code, one canary with a wrong `expireAfter` would delete the
 * sessions of its shards. So a shard records its rule. A longer one replaces it at once, and a
 * shorter one when all hosts declare it. A pass over the sessions then gives the old ones their due
 * times.
 *
 * A new rule counts from the time at which it is recorded, its `since`. If 30 days become 1 day, a
 * session that has been idle for a week gets one more day. But one with only an hour left under the
 * `earlier` rule still ends in that hour.
 *
 * So there are three rules: `type.rule` is this host's code, `#recorded` is the shard's row, and
 * `lifetime` is in force, as the longer of the two. A rule's `from` says whether a life counts from
 * a session's creation or its last call, and a record's `usedAt` is that time.
 */
import { decode, encode } from "@mycnet/protocols/codec";
import {
  decodeRecord,
  deleteSession,
  type Row,
  sessionOfRow,
  type SessionRecord,
} from "@mycnet/protocols/sessions";
import { errorFields, notOwner } from "../../../../core/mod.ts";
import type { PrimaryBase } from "../../shards/primary/primary.ts";
import { deletionOf, type LiveRow, recordRows } from "../../shards/rows/row_order.ts";
import { BackgroundTask } from "../../shards/term/background_task.ts";
import { readStep, type StepLimits } from "../../shards/term/scan.ts";
import type { TermPart } from "../../shards/term/term_part.ts";
import { type DatedRule, isSameRule, Lifetime, longerRule } from "../handlers/lifetime.ts";
import type { SessionType } from "../handlers/session_type.ts";
import { type DeclaredRules, type HostRules, pollMs } from "./host_rules.ts";

/** The key of the row with a shard's rule. */
export const ruleRow = "rule";
/** The delay after a failure, in ms. */
const retryMs = 1000;
const stepLimits: StepLimits = { rows: 256, bytes: 256 * 1024 };
const { after: recordsStart, before: recordsEnd } = recordRows;

/** The value of {@linkcode ruleRow}. */
interface RecordedRule {
  readonly rule: DatedRule;
  /** The rule that it has replaced. */
  readonly earlier: DatedRule | undefined;
  /** The record after which the pass continues. Undefined once it has ended. */
  readonly position: string | undefined;
}

/** The expiry of one shard, on its primary. */
export class ShardExpiry implements TermPart {
  /** The rule in force. It is never shorter than that of this host's code. */
  lifetime: Lifetime;
  readonly #primary: PrimaryBase<SessionType>;
  readonly #hosts: HostRules;
  readonly #task: BackgroundTask;
  #recorded: RecordedRule | undefined;
  /** True while the rule cannot be recorded, because this host's clock is yet to be compared. */
  #awaitsClock = false;

  constructor(primary: PrimaryBase<SessionType>, hosts: HostRules) {
    const { type, term } = primary;
    this.#primary = primary;
    this.#hosts = hosts;
    this.#task = new BackgroundTask(type.host, term, () => this.#run());
    this.lifetime = type.lifetime;
    const stored = term.read(ruleRow);
    this.#adopt(stored && decode(stored) as RecordedRule);
  }

  /** True once the shard's rule is settled and this host's clock has been compared with others. */
  get mayDelete(): boolean {
    const { type, term } = this.#primary;
    return this.#recorded !== undefined && term.isActive && type.isTimeKnown();
  }

  resume(): void {
    if (this.#primary.type.expires || this.#recorded !== undefined) this.#task.wake();
  }

  /** Forgets the rule at a restore. The restored sessions may predate it, and need another pass. */
  clear(): void {
    if (this.#recorded === undefined) return;
    this.#primary.term.write([deletionOf(ruleRow)]);
    this.#adopt(undefined);
  }

  /**
   * True if a session has expired and awaits its deletion. No call may see it, or extend its life.
   * @throws a retryable error if that depends on a clock which is yet to be compared with others.
   */
  isOver(record: SessionRecord | undefined): boolean {
    const { type, term } = this.#primary;
    if (record === undefined || !type.expires) return false;
    if (this.lifetime.deletionOf(record) > type.host.wallTime()) return false;
    if (!type.isTimeKnown() || (this.#awaitsClock && this.#recorded === undefined)) {
      throw notOwner(`the host of ${type.name} has not compared its clock yet`, false);
    }
    return this.#recorded !== undefined && term.isActive;
  }

  /** Deletes a session that is over. The caller holds its lock. @throws as `Term.append`. */
  delete(key: string, record: SessionRecord): void {
    const { type, term, subscriptions, counters } = this.#primary;
    const rows: Row[] = [];
    deleteSession(key, record.events, term.read, rows);
    const time = type.host.wallTime();
    term.append({ time, rows, onCommit: () => subscriptions.end(key) }, { kind: "expiry" });
    counters.expired++;
  }

  /** Returns the write that makes a session due when the rule in force says so. */
  reschedule(key: string, record: SessionRecord): Row {
    return this.#primary.type.writeUntil(key, record, this.lifetime.deletionOf(record));
  }

  /** Puts a recorded rule in force, or the rule of this host's code if that is longer. */
  #adopt(recorded: RecordedRule | undefined): void {
    const { type } = this.#primary;
    this.#recorded = recorded;
    if (recorded === undefined) {
      this.lifetime = type.lifetime;
      return;
    }
    const rule = { ...longerRule(recorded.rule, type.rule), since: recorded.rule.since };
    const earlier = isSameRule(rule, recorded.rule) ? recorded.earlier : undefined;
    this.lifetime = new Lifetime(rule, earlier);
  }

  #storeRule(recorded: RecordedRule, rows: readonly Row[] = []): void {
    this.#primary.term.write([...rows, { key: ruleRow, value: encode(recorded), due: 0 }]);
    this.#adopt(recorded);
  }

  /** Brings the recorded rule in line with the hosts' code, and finishes the pass. */
  async #run(): Promise<void> {
    const { type, term } = this.#primary;
    try {
      if (term.isActive) this.#recordLongerRule();
      if (term.isActive && !this.#hasOwnRule) await this.#followHosts();
      while (term.isActive && this.#recorded?.position !== undefined) await this.#rescheduleBatch();
      if (term.isActive && !this.#hasOwnRule) this.#task.wake(pollMs);
    } catch (error) {
      const fields = { type: type.name, ...errorFields(error) };
      type.host.log.debug("The expiry rule of a shard has to wait.", fields);
      this.#task.wake(retryMs);
    }
  }

  /** True if the recorded rule is the one that this host's code declares. */
  get #hasOwnRule(): boolean {
    const { type } = this.#primary;
    return this.#recorded === undefined
      ? !type.expires
      : isSameRule(this.#recorded.rule, type.rule);
  }

  /**
   * Records the rule in force if it is longer than the recorded one. Due times that are too early
   * need no pass: the scheduler corrects each when it comes.
   */
  #recordLongerRule(): void {
    const { rule } = this.lifetime;
    if (this.#recorded === undefined || isSameRule(rule, this.#recorded.rule)) return;
    this.#storeRule({ rule, earlier: undefined, position: this.#recorded.position });
  }

  /** Asks all hosts for their rules, and records the longest if that is allowed. */
  async #followHosts(): Promise<void> {
    const { type, term } = this.#primary;
    // A rule is dated, so it needs a clock that agrees with others. Asking starts that comparison.
    const wasTimeKnown = type.isTimeKnown();
    const declared = await this.#hosts.read();
    if (!term.isActive) return;
    this.#awaitsClock = !wasTimeKnown && !type.isTimeKnown();
    if (this.#awaitsClock) this.#task.wake(retryMs);
    else this.#recordDeclared(declared);
  }

  /** Records a first rule, or a shorter one once no host declares a longer one than this host. */
  #recordDeclared({ longest, awaited }: DeclaredRules): void {
    // Even a first rule waits for all hosts: the previous primary may have declared no expiry.
    if (awaited.length > 0) return;
    const { type, term } = this.#primary;
    const rule = { ...longest, since: Math.ceil(type.host.wallTime()) };
    const needsPass = rule.afterMs !== Infinity && !term.isEmpty(recordRows);
    const position = needsPass ? recordsStart : undefined;
    if (this.#recorded === undefined) {
      // Sessions that have a time keep their life, as after a restore or a resharding.
      this.#storeRule({ rule, earlier: { ...longest, since: 0 }, position });
    } else if (isSameRule(longest, type.rule)) {
      this.#storeRule({ rule, earlier: this.#recorded.rule, position });
    }
  }

  /** Applies the rule to the next batch of sessions, and records the position of the pass. */
  async #rescheduleBatch(): Promise<void> {
    const { term } = this.#primary;
    const recorded = this.#recorded!;
    await term.copy.prefetchRange(recorded.position!, stepLimits.rows);
    await term.whenLogHasRoom(() => {
      if (!term.isActive || this.#recorded !== recorded) return;
      const { rows, next } = readStep(
        term,
        { after: recorded.position!, before: recordsEnd },
        stepLimits,
      );
      this.#storeRule(
        { ...recorded, position: next },
        rows.flatMap((it) => this.#broughtForward(it)),
      );
    });
    await term.pause();
  }

  /** Returns the write that brings a session's due time forward to its expiry, if it is later. */
  #broughtForward({ key, value, due }: LiveRow): Row[] {
    const { lifetime } = this;
    const record = decodeRecord(value);
    const end = lifetime.endOf(record);
    // Both times are 0 in a session that was stored without a rule and has no timer.
    const isDueInTime = record.usedAt !== 0 && due !== 0 && due <= Math.ceil(end);
    if (isDueInTime) return [];
    // Backups and reshardings carry no rule, so the start of the new life goes into the record.
    const { since, from } = lifetime.rule;
    const endsUnderEarlierRule = end < lifetime.endOf({ usedAt: since });
    const startsAgain = from === "lastCall" || !endsUnderEarlierRule;
    const usedAt = startsAgain ? Math.max(record.usedAt, since) : record.usedAt;
    return [this.reschedule(sessionOfRow(key)!, { ...record, usedAt })];
  }
}
