/**
 * Keeps a shard's indexes up to date: every change of a session's record gets the changes of its
 * entries, in the same log entry. So calls, timers, expiry and transactions need no code for it.
 */
import { sameBytes } from "@mycnet/protocols/bytes";
import { decode, encode } from "@mycnet/protocols/codec";
import {
  type ReadRow,
  type Row,
  sessionOfRow,
  type SessionRecord,
  viewRecord,
} from "@mycnet/protocols/sessions";
import { utf8Length } from "@mycnet/protocols/utf8";
import { decodeState } from "../../../shared/shards/stored_state.ts";
import type { PendingChange } from "../host/change_batch.ts";
import type { SessionType } from "../host/session_type.ts";
import { fillDefaults } from "../host/state_defaults.ts";
import type { Term } from "../host/term.ts";
import { beforeMigration, Catalog, type ShardIndex } from "./catalog.ts";
import { type Entries, entriesOf, haveSamePlaces, isExclusive, noEntries } from "./entries.ts";
import {
  addEntryWrites,
  entryRows,
  positionOf,
  rowsOfKind,
  termRow,
  versionRow,
  writeOf,
} from "./rows.ts";
import { hasDefaultsOf, indexesFormat, type IndexSpec, specsOf } from "./spec.ts";
import type { ChangedEntry, Watchers } from "./watchers.ts";

/** How long marks and claims wait, to be worked on in batches, in ms. Only marks delay queries. */
const markMs = 100;
const todoMs = 1000;

/** The part of a record that its entries depend on. */
export type StoredState = Pick<SessionRecord, "state" | "stateVersion">;

/** What the indexes of all shards of a type share on this node. */
export interface SharedIndexState {
  readonly watchers: Watchers;
  /** Returns the secret for a new index. */
  secret(): string;
}

/** What the maintenance tells and asks the other parts of a term's indexes. */
export interface MaintenanceHooks {
  /** True if a session has claimed a unique term for the change that is being appended. */
  isClaimed(spec: IndexSpec, term: string, key: string): boolean;
  /** A mark or a claim needs work in the background, within so many ms. */
  hasWork(delayMs: number): void;
  /** An index was added or changed here, which the other shards have to follow. */
  hasChanged(): void;
}

interface Derived extends StoredState {
  readonly indexes: readonly ShardIndex[];
  readonly entries: readonly Entries[];
}

/** The indexes of one term. */
export class ShardIndexes {
  readonly catalog: Catalog;
  readonly type: SessionType;
  readonly term: Term;
  readonly #watchers: Watchers;
  readonly #hooks: MaintenanceHooks;
  /** A change is derived for its checks and again for its rows, so the last two states are kept. */
  #recent: readonly Derived[] = [];
  /** The ids of the indexes that are known to have no marked session. */
  readonly #unmarked = new Set<string>();
  #stamp = 0;

  constructor(type: SessionType, term: Term, shared: SharedIndexState, hooks: MaintenanceHooks) {
    this.type = type;
    this.term = term;
    this.#watchers = shared.watchers;
    this.#hooks = hooks;
    this.catalog = new Catalog(type, term, shared.secret);
    term.addIndexRows = this.#addIndexRows;
  }

  /** True if indexes may be added and built. */
  get isWritable(): boolean {
    const { term, type } = this;
    return term.isOpen && !term.needsRepair && term.restore.phase === "open" &&
      type.format() >= indexesFormat;
  }

  /** Returns a number that rises within this term. */
  nextStamp(): number {
    return ++this.#stamp;
  }

  /** Adds the indexes that this host declares, and others. @throws as `Catalog.install`. */
  install(others: readonly IndexSpec[] = []): void {
    const before = this.catalog.active;
    try {
      this.catalog.install([...specsOf(this.type.definition), ...others]);
      for (const index of this.catalog.active) {
        const canMigrate = this.type.stateVersion >= index.spec.stateVersion;
        if (index.awaitsMigration && canMigrate) this.catalog.update(index, beforeMigration(index));
      }
    } finally {
      if (this.catalog.active !== before) this.#hooks.hasChanged();
    }
  }

  /** Gives up all entries, before a restore replaces the sessions. */
  makeVoid(): void {
    this.catalog.makeVoid();
    this.#watchers.notifyAll();
  }

  /** Returns the entries of a state in each index of `catalog.active`. */
  derive(stored: StoredState | undefined): readonly Entries[] {
    const indexes = this.catalog.active;
    if (stored === undefined) return indexes.map(() => noEntries);
    const { state, stateVersion } = stored;
    const known = this.#recent.find((it) =>
      it.indexes === indexes && it.stateVersion === stateVersion && sameBytes(it.state, state)
    );
    if (known !== undefined) return known.entries;
    const decoded = decodeOrNothing(state);
    const entries = indexes.map((it) => this.#entriesOf(it.spec, decoded, stored));
    this.#recent = [{ indexes, state, stateVersion, entries }, ...this.#recent.slice(0, 1)];
    return entries;
  }

  /** Returns the entries of a record's row in one index. */
  entriesOfRow({ spec }: ShardIndex, value: Uint8Array | undefined): Entries {
    if (value === undefined) return noEntries;
    const record = viewRecord(value);
    return this.#entriesOf(spec, decodeOrNothing(record.state), record);
  }

  /** Returns the highest state version that a session has had since an index was created. */
  newestVersion(index: ShardIndex): number {
    const value = this.term.read(versionRow(index));
    return value === undefined ? 1 : decode(value) as number;
  }

  /** Adds the writes that replace a session's entries and marks to `rows`. */
  addWrites(index: ShardIndex, key: string, before: Entries, after: Entries, rows: Row[]): void {
    addEntryWrites(index, key, before, after, rows);
    const isMarked = after.isOutdated || after.lacksDefault || after.problem !== undefined;
    if (isMarked) this.#unmarked.delete(index.id);
    if (isMarked || before.isOutdated || before.problem !== undefined) this.#hooks.hasWork(markMs);
    if (after.stateVersion > 1 && after.stateVersion > this.newestVersion(index)) {
      const row = versionRow(index);
      const earlier = rows.findLast((it) => it.key === row)?.value;
      const isNewest = earlier === undefined || after.stateVersion > (decode(earlier) as number);
      if (isNewest) rows.push(writeOf(row, encode(after.stateVersion)));
    }
  }

  /** Adds the work that a change leaves for the claims of a unique index. */
  #addTodos(index: ShardIndex, key: string, before: Entries, after: Entries, rows: Row[]): void {
    if (before.terms[0] === after.terms[0]) return;
    const [lost] = before.terms;
    const [gained] = after.terms;
    if (lost !== undefined) this.addTodo(index, lost, rows);
    if (gained === undefined || this.#hooks.isClaimed(index.spec, gained, key)) return;
    this.addTodo(index, gained, rows);
  }

  /** Returns about the bytes that some writes add to a log entry for the indexes. */
  bytesOfWrites(writes: readonly Row[], read: ReadRow): number {
    const added: Row[] = [];
    for (const { key, value } of this.catalog.active.length > 0 ? writes : []) {
      const session = sessionOfRow(key);
      if (session === undefined) continue;
      const stored = read(key);
      const before = this.derive(stored && viewRecord(stored));
      const after = this.derive(value && viewRecord(value));
      this.catalog.active.forEach((it, at) =>
        addEntryWrites(it, session, before[at], after[at], added)
      );
    }
    return added.reduce((sum, it) => sum + 16 + utf8Length(it.key), 0);
  }

  /** Adds the write that has this shard's claim of a term stored or released, as the case may be. */
  addTodo(index: ShardIndex, term: string, rows: Row[]): void {
    if (!isExclusive(term)) return;
    // The stamp tells a later write of the row from the one that is being worked on.
    rows.push(writeOf(termRow(index, "todo", term), encode([term, this.nextStamp()])));
    this.#hooks.hasWork(todoMs);
  }

  /** Has the claims of those terms released that no session of this shard has. It never throws. */
  releaseUnused(index: ShardIndex, terms: readonly string[]): void {
    try {
      const rows: Row[] = [];
      for (const term of this.isWritable ? terms : []) {
        if (this.term.scan(entryRows(index, term), 1).next().done) this.addTodo(index, term, rows);
      }
      if (rows.length > 0) this.term.append({ time: this.type.host.wallTime(), rows });
    } catch {
      // A claim that is left over does no harm, and the next claimant has it released.
    }
  }

  /** Returns the first row of each kind of mark that an index has, committed or not. */
  firstMarks(index: ShardIndex): Partial<Record<"outdated" | "lacksDefault" | "problem", Row>> {
    if (this.#unmarked.has(index.id)) return {};
    const [outdated] = this.term.scan(rowsOfKind(index, "outdated"), 1);
    const [lacksDefault] = this.term.scan(rowsOfKind(index, "lacksDefault"), 1);
    const [problem] = this.term.scan(rowsOfKind(index, "problem"), 1);
    if ((outdated ?? lacksDefault ?? problem) === undefined) this.#unmarked.add(index.id);
    return { outdated, lacksDefault, problem };
  }

  /** A spec only says where defaults may be. The code that has them can tell for sure. */
  #entriesOf(spec: IndexSpec, decoded: unknown, { state, stateVersion }: StoredState): Entries {
    const { definition } = this.type;
    const entries = entriesOf(spec, decoded, stateVersion);
    if (!entries.lacksDefault || !hasDefaultsOf(definition, spec)) return entries;
    const filled = decodeOrNothing(state);
    fillDefaults(definition.session.state, filled);
    const isSame = haveSamePlaces(entries, entriesOf(spec, filled, stateVersion));
    return isSame ? { ...entries, lacksDefault: false } : entries;
  }

  readonly #addIndexRows = (change: PendingChange): PendingChange => {
    if (this.catalog.active.length === 0) return change;
    const added: Row[] = [];
    const watched: ChangedEntry[] = [];
    for (const row of change.rows) if (row.key[0] === '"') this.#maintain(row, added, watched);
    if (added.length === 0 && watched.length === 0) return change;
    const onCommit = watched.length === 0 ? change.onCommit : () => {
      change.onCommit?.();
      this.#watchers.notify(watched);
    };
    return {
      time: change.time,
      rows: change.rows.concat(added),
      receipt: change.receipt,
      onCommit,
    };
  };

  #maintain(row: Row, added: Row[], watched: ChangedEntry[]): void {
    const stored = this.term.read(row.key);
    const oldRecord = stored && viewRecord(stored);
    const newRecord = row.value && viewRecord(row.value);
    if (haveSameState(oldRecord, newRecord)) return;
    const key = sessionOfRow(row.key)!;
    const before = this.derive(oldRecord);
    const after = this.derive(newRecord);
    const indexes = this.catalog.active;
    for (let at = 0; at < indexes.length; at++) {
      this.addWrites(indexes[at], key, before[at], after[at], added);
      if (indexes[at].spec.unique) this.#addTodos(indexes[at], key, before[at], after[at], added);
      if (this.#watchers.isEmpty) continue;
      this.#findWatched(indexes[at], key, before[at], watched);
      this.#findWatched(indexes[at], key, after[at], watched);
    }
  }

  #findWatched({ spec }: ShardIndex, key: string, entries: Entries, found: ChangedEntry[]): void {
    for (const term of entries.terms) {
      if (!this.#watchers.has(spec.signature, term)) continue;
      found.push({ signature: spec.signature, term, position: positionOf(entries, key) });
    }
  }
}

function haveSameState(a: StoredState | undefined, b: StoredState | undefined): boolean {
  if (a === undefined || b === undefined) return a === b;
  return a.stateVersion === b.stateVersion && sameBytes(a.state, b.state);
}

/** A state that cannot be decoded has no fields, and must still be possible to delete. */
function decodeOrNothing(state: Uint8Array): unknown {
  try {
    return decodeState(state);
  } catch {
    return null;
  }
}
