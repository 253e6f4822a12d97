/**
 * The replicated state of a coordination group: key-value tables, and the sessions that write them.
 *
 * - The state is deterministic: it depends on no clock, randomness or setting.
 * - Each command that changes something creates the next *revision*. Transactions are atomic, so
 *   comparing a key's revision gives compare-and-set.
 * - A *session* is one writing process. It numbers its commits, and the state keeps their results
 *   until the session acknowledges them. A commit that is resent after a lost response is logged
 *   twice and applied once.
 * - Entries *bound* to a session are deleted when it ends, which releases the locks of a crashed
 *   holder. The leader decides when a session has ended (leases.ts).
 * - A table keeps its keys in creation order, so it can serve as a queue.
 *
 * After Ongaro's dissertation, chapter 6, and etcd's data model.
 */
import {
  type CommandOutcome,
  type CommandRefusal,
  type CoordinationCommand,
  coordinationLimits,
  type TableComparison,
  type TableWrite,
  type Transaction,
} from "./commands.ts";
import { formerSession, type LeasedSession } from "./leases.ts";
import { isByKey, selectEntries, type TableQuery } from "./ranges.ts";
import { SortedKeys } from "./sorted_keys.ts";

/** An immutable key-value entry. */
export interface TableEntry {
  /** The table name. */
  readonly table: string;
  /** The key. */
  readonly key: string;
  /** The value. */
  readonly value: Uint8Array;
  /** The revision at which the key was created. */
  readonly created: number;
  /** The revision of its last write. */
  readonly revision: number;
  /** The session that the entry is bound to; 0 for none. */
  readonly session: number;
}

/** The changes made by one transaction. */
export interface TableChange {
  /** The transaction's revision. */
  readonly revision: number;
  /** The written entries with their new values, and the deleted ones without a value. */
  readonly entries: readonly (TableEntry | DeletedEntry)[];
}

/** A deleted key. */
export interface DeletedEntry extends Pick<TableEntry, "table" | "key" | "revision"> {
  /** Always undefined, which marks the deletion. */
  readonly value?: undefined;
}

/** The session of one writing process. */
export interface CoordinationSession extends LeasedSession {
  /** The owner's identity, as the leader knew it when the session opened. */
  readonly owner: string;
}

interface OpenSession extends CoordinationSession {
  /** The entries bound to the session. */
  readonly bound: Set<TableEntry>;
  /** Commit results from sequence number `answered` on, with holes for commits not yet applied. */
  readonly outcomes: CommandOutcome[];
  /** The session has acknowledged all results below this sequence number. */
  answered: number;
}

/** A command's result and the changes it made. */
export interface AppliedCommand {
  /** The result for the sender. */
  readonly outcome: CommandOutcome;
  /** The change for watchers; absent if nothing changed. */
  readonly change?: TableChange | undefined;
}

/** Identifies the group that a state belongs to. States with different origins have diverged. */
export interface CoordinationOrigin {
  /** A random id, generated at bootstrap and at each recovery. */
  readonly group: string;
  /** The number of recoveries forced without a quorum. Of two groups, the one with more wins. */
  readonly recoveries: number;
}

/** The complete state at one revision, for transfer or storage. */
export interface CoordinationSnapshot extends CoordinationOrigin {
  /** The revision. */
  readonly revision: number;
  /** The sessions, with their unacknowledged results. */
  readonly sessions: readonly (CoordinationSession & {
    readonly answered: number;
    readonly outcomes: readonly (readonly [number, CommandOutcome])[];
  })[];
  /** The entries, in creation order within each table. */
  readonly entries: readonly TableEntry[];
}

/** The bytes counted for an entry or a session in addition to its strings and value. */
const overheadBytes = 200;

/** A byte quota in which each holder may use at most as much as remains free. */
class ByteQuota {
  readonly #held = new Map<string, number>();
  #free: number;

  constructor(bytes: number) {
    this.#free = bytes;
  }

  /** Charges `bytes` to a holder. A negative amount releases them. */
  take(holder: string, bytes: number): void {
    const held = (this.#held.get(holder) ?? 0) + bytes;
    if (held === 0) this.#held.delete(holder);
    else this.#held.set(holder, held);
    this.#free -= bytes;
  }

  fits(holder: string, bytes: number): boolean {
    return bytes <= 0 || (this.#held.get(holder) ?? 0) + bytes <= this.#free - bytes;
  }
}

/** The deterministic state machine that Raft replicates: key-value tables and sessions. */
export class CoordinationState {
  /** The group that this state belongs to. */
  readonly origin: CoordinationOrigin;
  #revision = 0;
  #bytes = 0;
  readonly #tables = new Map<string, Map<string, TableEntry>>();
  /** Built when a table is first queried by prefix or in key order. Not part of the state. */
  readonly #sorted = new Map<string, SortedKeys>();
  readonly #sessions = new Map<number, OpenSession>();
  /** The quota of persistent entries, by table. */
  readonly #persistentQuota = new ByteQuota(coordinationLimits.stateBytes);
  /**
   * The quota of bound entries, by owner. It is separate, so that full stores cannot block locks.
   */
  readonly #bound = new ByteQuota(coordinationLimits.boundBytes);
  /** How many sessions each owner has. */
  readonly #owners = new Map<string, number>();

  /**
   * Creates the state.
   * @param snapshot the snapshot to restore. Default: empty.
   */
  constructor(snapshot?: CoordinationSnapshot) {
    this.origin = { group: snapshot?.group ?? "", recoveries: snapshot?.recoveries ?? 0 };
    if (snapshot === undefined) return;
    this.#revision = snapshot.revision;
    for (const { outcomes, ...session } of snapshot.sessions) {
      const open: OpenSession = { ...session, outcomes: [], bound: new Set() };
      for (const [sequence, it] of outcomes) open.outcomes[sequence - open.answered] = it;
      this.#begin(open);
    }
    for (const entry of snapshot.entries) this.#put(entry);
  }

  /** The revision of the last change. */
  get revision(): number {
    return this.#revision;
  }

  /** The approximate size in bytes, limited by {@linkcode coordinationLimits}. */
  get bytes(): number {
    return this.#bytes;
  }

  /** True while locks from before a recovery may be held: see {@linkcode formerSession}. */
  get hasFormerHolders(): boolean {
    return this.#sessions.get(formerSession.id)?.owner === formerSession.owner;
  }

  /** The open sessions. */
  get sessions(): Iterable<CoordinationSession> {
    return this.#sessions.values();
  }

  /** The names of the non-empty tables. */
  get tables(): Iterable<string> {
    return this.#tables.keys();
  }

  /** Returns an open session by id. */
  session(id: number): CoordinationSession | undefined {
    return this.#sessions.get(id);
  }

  /** Returns the entries that are bound to a session. */
  boundTo(session: number): Iterable<TableEntry> {
    return this.#sessions.get(session)?.bound ?? [];
  }

  /** Returns the entry of a key. */
  get(table: string, key: string): TableEntry | undefined {
    return this.#tables.get(table)?.get(key);
  }

  /** The keys of a table, the oldest first. */
  list(table: string): readonly TableEntry[] {
    return [...this.#tables.get(table)?.values() ?? []];
  }

  /** The entries of a table that a query selects. Its cost follows the range, not the table. */
  query(table: string, query: TableQuery): readonly TableEntry[] {
    const { key, prefix = "", after = "", limit = Infinity } = query;
    const entries = this.#tables.get(table);
    if (entries === undefined) return [];
    if (key !== undefined) return selectEntries(entries.has(key) ? [entries.get(key)!] : [], query);
    const byKey = isByKey(query);
    if (!byKey && prefix === "") return entries.values().take(limit).toArray();
    if (!this.#sorted.has(table)) this.#sorted.set(table, new SortedKeys(entries.keys()));
    const found: TableEntry[] = [];
    for (const it of this.#sorted.get(table)!.from(after > prefix ? after : prefix)) {
      if (!it.startsWith(prefix) || byKey && found.length >= limit) break;
      if (it !== after) found.push(entries.get(it)!);
    }
    return byKey ? found : found.sort((a, b) => a.created - b.created).slice(0, limit);
  }

  /** Applies the next command of the log. */
  apply(command: CoordinationCommand): AppliedCommand {
    switch (command.kind) {
      case "open":
        return this.#openSession(command.owner, command.ttlMs);
      case "close":
        return this.#closeSessions(command.sessions);
      case "commit":
        return this.#commit(command);
      case "raise":
        this.#revision = Math.max(this.#revision, command.floor);
        return { outcome: { revision: this.#revision, held: true } };
    }
  }

  /** Takes a point-in-time snapshot, which later changes do not affect. */
  snapshot(): CoordinationSnapshot {
    const sessions = [...this.#sessions.values()].map(({ bound: _bound, outcomes, ...it }) => (
      { ...it, outcomes: outcomes.flatMap((outcome, i) => [[it.answered + i, outcome] as const]) }
    ));
    const entries = [...this.#tables.values()].flatMap((it) => [...it.values()]);
    return { ...this.origin, revision: this.#revision, sessions, entries };
  }

  #openSession(owner: string, ttlMs: number): AppliedCommand {
    const { sessions, ownSessions } = coordinationLimits;
    const own = this.#owners.get(owner) ?? 0;
    if (own >= Math.min(ownSessions, sessions - this.#sessions.size)) return this.#refuse("full");
    const id = ++this.#revision;
    this.#begin({ id, owner, ttlMs, answered: 1, outcomes: [], bound: new Set() });
    return { outcome: { revision: id, held: true } };
  }

  #begin(session: OpenSession): void {
    this.#sessions.set(session.id, session);
    this.#owners.set(session.owner, (this.#owners.get(session.owner) ?? 0) + 1);
    this.#bytes += overheadBytes;
  }

  #closeSessions(ids: readonly number[]): AppliedCommand {
    const bound: TableWrite[] = [];
    for (const id of new Set(ids)) {
      const session = this.#sessions.get(id);
      if (session === undefined) continue;
      this.#bytes -= overheadBytes;
      const left = this.#owners.get(session.owner)! - 1;
      if (left === 0) this.#owners.delete(session.owner);
      else this.#owners.set(session.owner, left);
      for (const { table, key } of session.bound) bound.push({ table, key });
    }
    // Sorted, since voters restored from a snapshot hold these entries in a different order.
    bound.sort((a, b) => order(a.table, b.table) || order(a.key, b.key));
    const change = this.#write(bound, 0);
    for (const id of ids) this.#sessions.delete(id);
    return { outcome: { revision: this.#revision, held: true }, change };
  }

  #commit(
    { session: id, sequence, answered, transaction }: CoordinationCommand & { kind: "commit" },
  ): AppliedCommand {
    const session = this.#sessions.get(id);
    if (session === undefined) return this.#refuse("no_session");
    const { unanswered } = coordinationLimits;
    if (answered > session.answered) {
      session.outcomes.splice(0, answered - session.answered);
      session.answered = answered;
    }
    if (sequence < session.answered) return this.#refuse("answered");
    if (sequence >= session.answered + unanswered) return this.#refuse("full");
    const known = session.outcomes[sequence - session.answered];
    if (known !== undefined) return { outcome: known };

    const applied = this.#transact(transaction, session);
    session.outcomes[sequence - session.answered] = applied.outcome;
    return applied;
  }

  #transact(
    { if: compared = [], then, else: other = [] }: Transaction,
    session: OpenSession,
  ): AppliedCommand {
    const held = compared.every((it) => this.#holds(it));
    const writes = held ? then : other;
    const refused = this.#refusal(writes, session);
    if (refused !== undefined) return this.#refuse(refused);
    const change = this.#write(writes, session.id);
    return { outcome: { revision: this.#revision, held }, change };
  }

  #holds({ table, key, revision }: TableComparison): boolean {
    if (key === undefined) return !this.#tables.has(table);
    return (this.get(table, key)?.revision ?? 0) === revision;
  }

  #refusal(writes: readonly TableWrite[], { owner }: OpenSession): CommandRefusal | undefined {
    let staying = 0, bound = 0;
    for (const write of writes) {
      const present = this.get(write.table, write.key);
      if (present?.session === 0) staying -= entrySize(present);
      else if (present !== undefined) {
        // A bound entry shows that its owner holds something, so only that owner may change it.
        if (this.#sessions.get(present.session)?.owner !== owner) return "bound";
        bound -= entrySize(present);
      }
      if (write.bound) bound += entrySize(write);
      else staying += entrySize(write);
    }
    const fits = this.#bound.fits(owner, bound) &&
      writes.every(({ table }) => this.#persistentQuota.fits(table, staying));
    return fits ? undefined : "full";
  }

  #count({ table, session }: TableEntry, bytes: number): void {
    this.#bytes += bytes;
    if (session === 0) this.#persistentQuota.take(table, bytes);
    else this.#bound.take(this.#sessions.get(session)!.owner, bytes);
  }

  /** Applies writes as one new revision. Returns undefined if they change nothing. */
  #write(writes: readonly TableWrite[], session: number): TableChange | undefined {
    const revision = this.#revision + 1;
    const entries: (TableEntry | DeletedEntry)[] = [];
    for (const { table, key, value, bound } of writes) {
      const present = this.get(table, key);
      if (value === undefined && present === undefined) continue;
      if (present !== undefined) this.#remove(present, value !== undefined);
      if (value === undefined) {
        entries.push({ table, key, revision });
        continue;
      }
      const created = present?.created ?? revision;
      const entry = { table, key, value, created, revision, session: bound ? session : 0 };
      this.#put(entry);
      entries.push(entry);
    }
    if (entries.length === 0) return undefined;
    this.#revision = revision;
    return { revision, entries };
  }

  #put(entry: TableEntry): void {
    let table = this.#tables.get(entry.table);
    if (table === undefined) this.#tables.set(entry.table, table = new Map());
    table.set(entry.key, entry);
    if (entry.created === entry.revision) this.#sorted.get(entry.table)?.add(entry.key);
    this.#count(entry, entrySize(entry));
    if (entry.session !== 0) this.#sessions.get(entry.session)?.bound.add(entry);
  }

  /** @param replaced true if a new value follows at once and keeps the key's position. */
  #remove(entry: TableEntry, replaced: boolean): void {
    this.#count(entry, -entrySize(entry));
    if (entry.session !== 0) this.#sessions.get(entry.session)?.bound.delete(entry);
    if (replaced) return;
    const table = this.#tables.get(entry.table)!;
    table.delete(entry.key);
    this.#sorted.get(entry.table)?.delete(entry.key);
    if (table.size > 0) return;
    this.#tables.delete(entry.table);
    this.#sorted.delete(entry.table);
  }

  #refuse(refused: CommandRefusal): AppliedCommand {
    return { outcome: { revision: this.#revision, held: false, refused } };
  }
}

/**
 * Returns the bytes that an entry counts towards {@linkcode coordinationLimits}; 0 for a deletion.
 */
export function entrySize({ table, key, value }: TableWrite): number {
  return value === undefined ? 0 : overheadBytes + 2 * (table.length + key.length) + value.length;
}

function order(a: string, b: string): number {
  return a < b ? -1 : a > b ? 1 : 0;
}
