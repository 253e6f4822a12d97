/**
 * Records the changes of a shard's sessions.
 *
 * A history that was written separately could miss a change, or hold one that never committed. So a
 * write hook adds the history's rows to the very log entry that makes the change. Each change gets
 * a position, which rises within the shard, and its session's record points to it. See rows.ts.
 *
 * The positions of a shard, in rising order:
 * - `start`: changes up to it are gone for readers, because they have `expired` or were `dropped`.
 * - `committed`: the last change that readers may see.
 * - `#appended`: the last change that the hook has recorded.
 */
import { decode, encode } from "@mycnet/protocols/codec";
import {
  lastChangeOf,
  type Row,
  sessionOfRow,
  type SessionRecord,
  type StoredTimer,
  viewRecord,
  withLastChange,
} from "@mycnet/protocols/sessions";
import {
  allocate,
  Condition,
  logLimits,
  MycnetError,
  parseDuration,
} from "../../../../core/mod.ts";
import { checkFormat, formatVersions } from "../../../shared/storage/formats.ts";
import type { SessionType } from "../handlers/session_type.ts";
import { afterSuccess, firstTimer } from "../handlers/timer_rules.ts";
import { isSameState } from "../requests/states.ts";
import { entryBytesOf, type PendingChange } from "../../shards/store/mod.ts";
import { readStep } from "../../shards/term/scan.ts";
import type { Term } from "../../shards/term/term.ts";
import type { Cause } from "../../shards/term/term_part.ts";
import type { HistoryRow } from "./requests.ts";
import {
  changeRow,
  changeRows,
  maxHistoryBytes,
  positionOf,
  positionsPerMs,
  settingsRow,
  writeChange,
  writeErasure,
  writeHead,
} from "./rows.ts";

/** The cause of a change that names none. Only a migration of stored states does that. */
const migration: Cause = { kind: "migration" };

/** The row that makes every primary keep the history, whatever its code declares. */
export interface HistorySettings {
  readonly version: number;
  /** 0 after a drop. */
  readonly retentionMs: number;
  /**
   * Replaced whenever changes may have gone unrecorded. Empty if there has never been a history.
   */
  readonly id: string;
  /** The position up to which changes have expired. */
  readonly expired: number;
  /** The position up to which changes were dropped. They count as expired. */
  readonly dropped?: number | undefined;
}

/** What resharding keeps of a shard's history. */
interface HistoryEnd {
  readonly retentionMs: number;
  readonly position: number;
}

/** Returns how long a type's code asks to keep changes, in ms, or 0. */
export function declaredRetentionMs({ definition }: SessionType): number {
  return parseDuration(definition.session.history ?? 0);
}

/** Returns the timers that a deletion removes. A timer that deletes its session counts as fired. */
function removedTimers(record: SessionRecord, cause: Cause, time: number): readonly StoredTimer[] {
  const fired = cause.kind === "timer" ? firstTimer(record) : undefined;
  return record.timers.flatMap((it) => it === fired ? afterSuccess(it, time) : [it]);
}

/** The history of one shard, on its primary. Writes throw as `Term.append`. */
export class ShardHistory {
  readonly type: SessionType;
  readonly term: Term;
  /** Changes whenever `committed` does. */
  readonly commits: Condition = new Condition();
  /** The position of the last committed change. */
  committed = 0;
  settings: HistorySettings = {
    version: formatVersions["session history"],
    retentionMs: 0,
    id: "",
    expired: 0,
  };
  /** Called when an erasure or a new retention may have left rows to delete. */
  onGarbage: (() => void) | undefined;
  /** The position of the last change, committed or not. */
  #appended = 0;
  #isConfirmed = false;

  constructor(type: SessionType, term: Term) {
    this.type = type;
    this.term = term;
    const stored = term.read(settingsRow);
    if (stored !== undefined) {
      this.settings = decode(stored) as HistorySettings;
      checkFormat("session history", `shard ${term.primary.shard}`, this.settings.version);
      this.#load();
    }
    term.keepsHistory = this.isKept || declaredRetentionMs(type) > 0;
    term.hooks.add((change, cause) =>
      term.keepsHistory ? this.#addHistoryRows(change, cause) : change
    );
    term.add({
      derivedBytes: (rows, staged) =>
        term.keepsHistory ? maxHistoryBytes(rows, staged, term.read) : 0,
      leave: () => ({ history: this.exists ? this.#end : undefined }),
      inherit: (left) => this.#startAfter(left("history") as readonly HistoryEnd[]),
    });
  }

  /** True if the shard has ever had a history. */
  get exists(): boolean {
    return this.settings.id !== "";
  }

  get isKept(): boolean {
    return this.settings.retentionMs > 0;
  }

  /** The position up to which changes have expired or were dropped. */
  get start(): number {
    return Math.max(this.settings.expired, this.settings.dropped ?? 0);
  }

  /** Names an unbroken sequence of changes. A loss, a restore or a drop starts another. */
  get origin(): string {
    return `${this.settings.id}/${this.term.primary.lineage}/${this.term.restore.run}`;
  }

  /**
   * Resolves once the backups have confirmed this primary. From then on, all of its copy is
   * committed.
   */
  async firstConfirmation(): Promise<void> {
    if (!this.#isConfirmed) await this.term.confirmRead();
    this.#isConfirmed = true;
  }

  /** Starts the history, or changes its retention. */
  keep(retentionMs: number): void {
    if (retentionMs === this.settings.retentionMs) return;
    if (!this.exists) this.#load();
    if (this.isKept) this.update({ retentionMs });
    else this.update({ retentionMs, id: this.type.host.id(), dropped: this.committed });
    this.term.keepsHistory = this.isKept;
    this.onGarbage?.();
  }

  /** Drops the changes up to a committed position. */
  dropUpTo(position: number): void {
    if (position > this.start) this.update({ dropped: position });
    this.onGarbage?.();
  }

  /** Changes the settings, in one entry with other writes. */
  update(change: Partial<HistorySettings>, rows: readonly Row[] = []): void {
    const settings = { ...this.settings, ...change };
    const write = { key: settingsRow, value: encode(settings), due: 0 };
    this.term.write([...rows, write]);
    this.settings = settings;
  }

  /** Starts the history if this host's code declares one. @throws `not_found` if none is kept. */
  checkKept(): void {
    this.#startIfDeclared();
    if (this.isKept) return;
    throw new MycnetError("not_found", `"${this.type.name}" keeps no history`, {
      remedy: 'Add history: "7d" to its definition, and deploy a host with that.',
    });
  }

  /** Returns the next committed changes. They end with the one that passes `maxBytes`. */
  changesAfter(position: number, limit: number, maxBytes: number): HistoryRow[] {
    if (position >= this.committed) return [];
    const step = readStep(this.term.copy, changeRows(position), { rows: limit, bytes: maxBytes });
    return step.rows.map((it) => [positionOf(it), it.value]);
  }

  /** Returns the change at a position, committed or not. */
  changeAt(position: number): HistoryRow | undefined {
    if (position <= this.start) return undefined;
    const value = this.term.peek(changeRow(position));
    return value && [position, value];
  }

  get #end(): HistoryEnd {
    return { retentionMs: this.settings.retentionMs, position: this.#appended };
  }

  /** Starts an empty history whose positions follow all those of the replaced shards. */
  #startAfter(ends: readonly HistoryEnd[]): void {
    if (ends.length === 0) return;
    const retentionMs = Math.max(...ends.map((it) => it.retentionMs));
    const expired = Math.max(...ends.map((it) => it.position));
    this.update({ retentionMs, id: this.type.host.id(), expired });
    this.#load();
    this.term.keepsHistory ||= this.isKept;
    this.onGarbage?.();
  }

  /** Finds the position of the last stored change. */
  #load(): void {
    const { expired } = this.settings;
    const [last] = this.term.copy.scanBackward(changeRows(expired));
    this.committed = last === undefined ? expired : positionOf(last);
    this.#appended = this.committed;
  }

  #startIfDeclared(): void {
    if (this.isKept) return;
    this.keep(declaredRetentionMs(this.type));
  }

  /** The write hook. It returns a change together with its rows in the history. */
  #addHistoryRows(change: PendingChange, cause: Cause | undefined): PendingChange {
    // A restore's writes are not recorded. Any other write without a cause is a migration.
    const isOfRestore = cause === undefined && this.term.restore.phase !== "open";
    const recordedCause = isOfRestore ? undefined : cause ?? migration;
    const earlier = this.#appended;
    const rows: Row[] = [];
    for (const row of change.rows) this.#addWrites(rows, row, change.time, recordedCause);
    const hasRecorded = this.#appended !== earlier;
    if (!hasRecorded) return { ...change, rows };
    const position = this.#appended;
    const onCommit = (): void => {
      this.committed = position;
      this.commits.changed();
      if (cause?.erased?.length) this.onGarbage?.();
      change.onCommit?.();
    };
    const recorded = { time: change.time, rows, receipt: change.receipt, onCommit };
    if (cause?.kind !== "transaction" || entryBytesOf(recorded) <= logLimits.entryBytes) {
      return recorded;
    }
    // The transaction was staged before the history began, and has no room for its rows. It must
    // commit anyway, so it goes unrecorded, and a new id tells consumers that they have missed
    // changes.
    this.update({ id: this.type.host.id() });
    return change;
  }

  /** Adds a write and its rows in the history to `rows`. Without a `cause`, nothing is recorded. */
  #addWrites(rows: Row[], row: Row, time: number, cause: Cause | undefined): void {
    const key = sessionOfRow(row.key);
    if (key === undefined) {
      rows.push(row);
      return;
    }
    const stored = this.term.peek(row.key);
    const previous = lastChangeOf(stored);
    if (cause === undefined) return this.#addRecord(rows, row, key, previous);
    this.#startIfDeclared();
    const erases = cause.erased?.includes(key) ?? false;
    const before = erases ? undefined : stored && viewRecord(stored);
    const after = row.value && viewRecord(row.value);
    const isChange = erases || !isSameState(before, after);
    if (!this.isKept || !isChange) return this.#addRecord(rows, row, key, previous);
    // Positions follow the clock, so that a time can be looked up, but rise even if it goes back.
    const position = Math.max(this.#appended + 1, Math.floor(time) * positionsPerMs);
    this.#appended = position;
    this.#addRecord(rows, row, key, position);
    const isDeletion = after === undefined && before !== undefined;
    const timers = isDeletion ? removedTimers(before, cause, time) : undefined;
    rows.push(writeChange({ position, time, key, cause, before, after, erases, timers }, previous));
    if (erases) rows.push(writeErasure(key, position));
  }

  /**
   * Adds the writes that store or delete a record, and point to its last change, unless that has
   * expired. A deleted record cannot hold the pointer, so a head row does.
   */
  #addRecord(rows: Row[], row: Row, key: string, position: number): void {
    const { value, due } = row;
    if (position <= this.start) rows.push(row);
    else if (value === undefined) rows.push(row, writeHead(key, position));
    else rows.push({ key: row.key, value: withLastChange(value, position, allocate), due });
  }
}
