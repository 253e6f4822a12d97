/**
 * Stores the sessions that an index has marked as this host's code sees them: migrated, and with
 * their defaults. It runs only at format 5, whose hosts know no projections.
 */
import { sameBytes } from "@mycnet/protocols/bytes";
import { encode } from "@mycnet/protocols/codec";
import { decodeRecord, recordRow, type SessionRecord } from "@mycnet/protocols/sessions";
import {
  backoffMs,
  CallError,
  defaultTimeoutMs,
  inCleanContext,
  sessionLimits,
  textOf,
} from "../../../../core/mod.ts";
import type { Semaphore } from "../../../shared/collections/semaphore.ts";
import { decodeState } from "../../../shared/encoding/stored_state.ts";
import type { IndexFault } from "../../../shared/views/index_views.ts";
import type { StepLimits } from "../../shards/term/scan.ts";
import { fillDefaults } from "../state/state_defaults.ts";
import { checkLimit } from "../../shards/rows/limits.ts";
import type { ShardIndex } from "./catalog.ts";
import { rowsOfKind, rowsOfSameIndex, sessionIn, writeOf } from "./rows.ts";
import type { ShardIndexes } from "./shard_indexes.ts";
import { hasDefaultsOf } from "./spec.ts";

/** The marks of one step. Each of their sessions may have a state of a megabyte in memory. */
const stepLimits: StepLimits = { rows: 64, bytes: Infinity };
/** With this many failures, a pass ends: the code is wrong, rather than some sessions. */
const maxFailures = 20;
/** A session that `migrate` has failed for is tried again, since that may depend on other systems. */
const retries = { initial: 2000, cap: 300_000, least: 0.5 };

interface Failure {
  readonly reason: string;
  readonly count: number;
  readonly retryMs: number;
}

/** What a pass has left. */
export interface MigrationOutcome {
  /** True if a session was in use. */
  readonly isUnfinished: boolean;
  /** True if too many sessions have failed to go on. */
  readonly isGivenUp: boolean;
  /** The delay until a session that has failed is due again, or `Infinity`. */
  readonly retryInMs: number;
}

/** The migrations of one term. */
export class Migrator {
  readonly #indexes: ShardIndexes;
  readonly #steps: Semaphore;
  /** By the row of the session's mark. */
  readonly #failures = new Map<string, Failure>();

  constructor(indexes: ShardIndexes, steps: Semaphore) {
    this.#indexes = indexes;
    this.#steps = steps;
  }

  /** True if this host's code can migrate sessions for an index. */
  canMigrate({ spec }: ShardIndex): boolean {
    return this.#indexes.type.stateVersion >= spec.stateVersion;
  }

  /** Returns some of the sessions that are still marked, and could not be stored. */
  failuresOf(index: ShardIndex): IndexFault[] {
    return this.#failuresOf(index).map(([row, { reason }]) => ({ key: sessionIn(row), reason }));
  }

  /** Works through the marks that this host's code can remove. */
  async run(index: ShardIndex): Promise<MigrationOutcome> {
    const indexes = this.#indexes;
    const { host, definition } = indexes.type;
    const found = indexes.firstMarks(index);
    const ranges = [];
    if (found.outdated && this.canMigrate(index)) ranges.push(rowsOfKind(index, "outdated"));
    if (found.lacksDefault && hasDefaultsOf(definition, index.spec)) {
      ranges.push(rowsOfKind(index, "lacksDefault"));
    }
    let isUnfinished = false;
    let failures = 0;
    for (const range of ranges) {
      for await (const rows of indexes.scan(index, range, stepLimits)) {
        indexes.term.growth.checkRoom();
        using _step = await this.#steps.acquire();
        const outcomes = await Promise.all(rows.map((it) => this.#store(it.key)));
        isUnfinished ||= outcomes.includes("busy");
        failures += outcomes.filter((it) => it === "failed").length;
        if (failures >= maxFailures) break;
      }
    }
    const retryMs = Math.min(...this.#failuresOf(index).map(([, it]) => it.retryMs));
    return {
      isUnfinished,
      isGivenUp: failures >= maxFailures,
      retryInMs: Math.max(retries.initial, retryMs - host.now()),
    };
  }

  #failuresOf({ id }: ShardIndex): [string, Failure][] {
    const { term, catalog } = this.#indexes;
    for (const row of this.#failures.keys()) {
      const isActive = catalog.active.some((it) => it.id === rowsOfSameIndex(row).id);
      if (!isActive || term.read(row) === undefined) this.#failures.delete(row);
    }
    return [...this.#failures].filter(([row]) => rowsOfSameIndex(row).id === id);
  }

  /** Stores a marked session, and removes its mark. */
  async #store(mark: string): Promise<"stored" | "busy" | "failed"> {
    const { type, term } = this.#indexes;
    const earlier = this.#failures.get(mark);
    if (earlier !== undefined && earlier.retryMs > type.host.now()) return "failed";
    const key = sessionIn(mark);
    await term.prefetch(key);
    const stored = term.read(recordRow(key));
    const record = stored && decodeRecord(stored);
    let current: SessionRecord | undefined;
    try {
      current = record && await this.#upToDate(key, record);
    } catch (error) {
      const count = earlier?.count ?? 0;
      const retryMs = type.host.now() + backoffMs(retries, count, type.host.random());
      this.#failures.set(mark, { reason: textOf(error), count: count + 1, retryMs });
      return "failed";
    }
    // A handler that is running would store its own view of the session afterwards.
    const isBusy = term.locks.isHeld(key) || !isSameValue(term.read(recordRow(key)), stored);
    if (isBusy || !this.#indexes.isWritable || term.isLogBusy) return "busy";
    const rows = [writeOf(mark, undefined)];
    if (current !== undefined && current !== record) rows.push(type.write(key, current));
    term.write(rows);
    return "stored";
  }

  async #upToDate(key: string, record: SessionRecord): Promise<SessionRecord> {
    const { type, term } = this.#indexes;
    if (type.isOlder(record)) {
      const migrating = inCleanContext(() => type.migrate(key, record));
      return await term.beforeDeadline(migrating, defaultTimeoutMs, (waitMs) => {
        return new CallError("deadline_exceeded", `migrate did not return within ${waitMs} ms`);
      });
    }
    const decoded = decodeState(record.state);
    if (type.isNewer(record) || !fillDefaults(type.definition.session.state, decoded)) {
      return record;
    }
    const state = encode(decoded, "state");
    checkLimit("the session's state", state.length, sessionLimits.stateBytes, "bytes");
    return { ...record, state };
  }
}

function isSameValue(a: Uint8Array | undefined, b: Uint8Array | undefined): boolean {
  return a === undefined || b === undefined ? a === b : sameBytes(a, b);
}
