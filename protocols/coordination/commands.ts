/**
 * The commands in a coordination group's Raft log, and their results.
 *
 * Every voter applies the same commands in the same order, so applying one must not depend on a
 * clock or on randomness. A command is encoded as a MessagePack array whose first item is the kind.
 * External input is validated once, by {@linkcode transactionFault}, before it enters the log.
 */
import { CodecError, decode, encode } from "../codec/mod.ts";

/**
 * Limits of the replicated state. They are fixed, so that every voter accepts the same commands.
 */
export const coordinationLimits = {
  /** Maximum length of a table name or key, in characters. */
  nameLength: 256,
  /** Bytes of one value. */
  valueBytes: 1024 * 1024,
  /** Maximum comparisons, and writes in each branch, of one transaction. */
  items: 256,
  /** Bytes of all values in one transaction. */
  transactionBytes: 2 * 1024 * 1024,
  /** Total bytes of persistent entries, including names and overhead. One table may use half. */
  stateBytes: 256 * 1024 * 1024,
  /** Additional bytes for session-bound entries. One owner may use half. */
  boundBytes: 64 * 1024 * 1024,
  /** Maximum concurrent sessions. */
  sessions: 20_000,
  /** Maximum sessions per owner. A node needs one, but lost responses can leave others behind. */
  ownSessions: 64,
  /** Maximum commands per session whose results it has not acknowledged. */
  unanswered: 1024,
  /** Minimum and maximum session TTL, in ms. */
  ttlMs: [1000, 60_000],
} as const;

/** A transaction condition: true if the key was last written at the given revision. */
export interface TableComparison {
  /** The table. */
  readonly table: string;
  /** The key. If absent, the whole table must be empty. */
  readonly key?: string | undefined;
  /** The expected revision of the last write; 0 if the key must not exist. */
  readonly revision: number;
}

/** One key to be written or deleted. */
export interface TableWrite {
  /** The table. A table exists as long as it has entries. */
  readonly table: string;
  /** The key. */
  readonly key: string;
  /** The new value. If absent, the key is deleted. */
  readonly value?: Uint8Array | undefined;
  /** If true, the key is deleted when the writing session ends. Default false. */
  readonly bound?: boolean | undefined;
}

/** An atomic if/then/else transaction. */
export interface Transaction {
  /** The conditions for `then`. Default: none. */
  readonly if?: readonly TableComparison[] | undefined;
  /** The writes to apply if all conditions hold; at most one per key. */
  readonly then: readonly TableWrite[];
  /** The writes to apply otherwise; at most one per key. Default: none. */
  readonly else?: readonly TableWrite[] | undefined;
}

/** A command in the Raft log. */
export type CoordinationCommand =
  /** Opens a session. Its id is the resulting revision. */
  | { readonly kind: "open"; readonly owner: string; readonly ttlMs: number }
  /** Closes sessions and deletes their bound entries. */
  | { readonly kind: "close"; readonly sessions: readonly number[] }
  /** Has later revisions continue above a number. */
  | { readonly kind: "raise"; readonly floor: number }
  /** Applies a transaction exactly once, even if the log contains it several times. */
  | {
    readonly kind: "commit";
    readonly session: number;
    /** The commit's sequence number within its session, from 1. */
    readonly sequence: number;
    /** The session has received the results of all commits below this sequence number. */
    readonly answered: number;
    readonly transaction: Transaction;
  };

/** The reason a command was rejected. */
export type CommandRefusal =
  /** The session does not exist or has ended. */
  | "no_session"
  /** The session has already acknowledged this commit's result. */
  | "answered"
  /** The transaction writes a key that is bound to another session. */
  | "bound"
  /** The transaction writes a runtime table that the node's type may not write. */
  | "reserved"
  /** The transaction requests a lock that may still be held from before a recovery. */
  | "early"
  /** The limit on sessions, unacknowledged commits or state size is reached. */
  | "full";

/** The result of a command. */
export interface CommandOutcome {
  /** The state's revision after the command; unchanged if `refused` is set. */
  readonly revision: number;
  /** True if all comparisons held, so that `then` was written. */
  readonly held: boolean;
  /** Why nothing was written, not even `else`. */
  readonly refused?: CommandRefusal | undefined;
}

/** Encodes commands as one log entry. */
export function encodeCommands(commands: readonly CoordinationCommand[]): Uint8Array<ArrayBuffer> {
  return encode(
    commands.map((it) => {
      switch (it.kind) {
        case "open":
          return [0, it.owner, it.ttlMs];
        case "close":
          return [1, it.sessions];
        case "commit": {
          const lists = packTransaction(it.transaction);
          return [2, it.session, it.sequence, it.answered, lists[0], lists[1], lists[2]];
        }
        case "raise":
          return [3, it.floor];
      }
    }),
    "commands",
  );
}

/**
 * Decodes the output of {@linkcode encodeCommands}.
 * @throws {CodecError} for other input. A voter that cannot decode a committed entry must stop, or
 * its state would diverge.
 */
export function decodeCommands(bytes: Uint8Array): CoordinationCommand[] {
  const commands = decode(bytes);
  if (!Array.isArray(commands)) throw new CodecError("commands: not a list");
  return commands.map((it) => {
    switch (it[0]) {
      case 0:
        return { kind: "open", owner: it[1], ttlMs: it[2] };
      case 1:
        return { kind: "close", sessions: it[1] };
      case 2: {
        const transaction = unpack(it[4], it[5], it[6]);
        return { kind: "commit", session: it[1], sequence: it[2], answered: it[3], transaction };
      }
      case 3:
        return { kind: "raise", floor: it[1] };
    }
    throw new CodecError(`commands: unknown kind ${it[0]}, written by a newer version`);
  });
}

/** Returns an upper bound on a transaction's encoded size, in bytes. */
export function transactionSize(
  { if: compared = [], then, else: other = [] }: Transaction,
): number {
  return 50 + nameBytes(compared) + nameBytes(then) + nameBytes(other) + valueBytes(then) +
    valueBytes(other);
}

function nameBytes(items: readonly (TableComparison | TableWrite)[]): number {
  let sum = 0;
  for (const { table, key } of items) sum += 30 + 3 * (table.length + (key?.length ?? 0));
  return sum;
}

function valueBytes(writes: readonly TableWrite[]): number {
  let sum = 0;
  for (const { value } of writes) sum += value?.length ?? 0;
  return sum;
}

/** A transaction as three flat lists, for messages that carry one. */
export function packTransaction(
  { if: compared = [], then, else: other = [] }: Transaction,
): unknown[][] {
  const comparisons: unknown[] = [];
  for (const { table, key, revision } of compared) comparisons.push(table, key ?? null, revision);
  return [comparisons, packWrites(then), packWrites(other)];
}

function packWrites(writes: readonly TableWrite[]): unknown[] {
  // Preallocated: pushing to an empty array allocates 17 slots, and most lists have one write.
  const flat = new Array<unknown>(4 * writes.length);
  let at = 0;
  for (const { table, key, value, bound } of writes) {
    flat[at++] = table;
    flat[at++] = key;
    flat[at++] = value ?? null;
    flat[at++] = bound ?? false;
  }
  return flat;
}

/**
 * Unpacks the output of {@linkcode packTransaction}; undefined if it is invalid or exceeds a limit.
 */
export function unpackTransaction(parts: unknown): Transaction | undefined {
  const isPacked = Array.isArray(parts) && parts.length === 3 && parts.every(Array.isArray) &&
    parts[0].length % 3 === 0 && parts[1].length % 4 === 0 && parts[2].length % 4 === 0;
  if (!isPacked || parts.some((it) => it.length > 4 * coordinationLimits.items)) return undefined;
  const transaction = unpack(parts[0], parts[1], parts[2]);
  return transactionFault(transaction) === undefined ? transaction : undefined;
}

// deno-lint-ignore no-explicit-any -- what is in it was judged before, or is judged after.
function unpack(compared: any[], then: unknown[], other: unknown[]): Transaction {
  const comparisons: TableComparison[] = [];
  for (let i = 0; i < compared.length; i += 3) {
    const [table, key, revision] = [compared[i], compared[i + 1] ?? undefined, compared[i + 2]];
    comparisons.push({ table, key, revision });
  }
  return { if: comparisons, then: unpackWrites(then), else: unpackWrites(other) };
}

/** Consecutive writes share one string for the table name, so it is hashed and stored once. */
let lastTable = "";

// deno-lint-ignore no-explicit-any -- as above.
function unpackWrites(flat: any[]): TableWrite[] {
  const writes = new Array<TableWrite>(flat.length / 4);
  for (let i = 0; i < flat.length; i += 4) {
    const value = flat[i + 2] ?? undefined;
    if (flat[i] !== lastTable) lastTable = flat[i];
    writes[i / 4] = { table: lastTable, key: flat[i + 1], value, bound: flat[i + 3] };
  }
  return writes;
}

/**
 * Validates any value as a transaction. Returns a message that names the invalid field, or
 * undefined.
 */
export function transactionFault(transaction: Transaction): string | undefined {
  const { if: compared = [], then, else: other = [] } = transaction;
  const { items, transactionBytes } = coordinationLimits;
  if (compared.length > items) return `if: ${compared.length} comparisons; at most ${items}`;
  for (const [i, { table, key, revision }] of compared.entries()) {
    const fault = nameFault(table, `if[${i}].table`) ??
      (key === undefined ? undefined : nameFault(key, `if[${i}].key`));
    if (fault !== undefined) return fault;
    if (!Number.isSafeInteger(revision) || revision < 0) {
      return `if[${i}].revision: must be a non-negative integer`;
    }
    if (key === undefined && revision !== 0) {
      return `if[${i}].revision: a whole table can only be compared with 0 (empty)`;
    }
  }
  const bytes = valueBytes(then) + valueBytes(other);
  if (bytes > transactionBytes) return `${bytes} bytes of values; at most ${transactionBytes}`;
  return writesFault(then, "then") ?? writesFault(other, "else");
}

function writesFault(writes: readonly TableWrite[], path: string): string | undefined {
  const { items } = coordinationLimits;
  if (writes.length > items) return `${path}: ${writes.length} writes; at most ${items}`;
  const seen = writes.length > 1 ? new Set<string>() : undefined;
  for (let i = 0; i < writes.length; i++) {
    const fault = writeFault(writes[i]);
    if (fault !== undefined) return `${path}[${i}].${fault}`;
    if (seen === undefined) break;
    const { table, key } = writes[i];
    const place = `${table.length}:${table}${key}`;
    if (seen.has(place)) return `${path}[${i}]: "${key}" of "${table}" is written twice`;
    seen.add(place);
  }
  return undefined;
}

function writeFault({ table, key, value, bound }: TableWrite): string | undefined {
  const { valueBytes } = coordinationLimits;
  if (value !== undefined && !(value instanceof Uint8Array)) return "value: must be a Uint8Array";
  if (value !== undefined && value.length > valueBytes) {
    return `value: ${value.length} bytes; at most ${valueBytes}`;
  }
  if (bound !== undefined && typeof bound !== "boolean") return "bound: not a boolean";
  const fault = nameFault(table, "table") ?? nameFault(key, "key");
  if (fault !== undefined || value === undefined || bound || !isLockTable(table)) return fault;
  return "bound: must be true in a lock's table, or the lock would never expire";
}

/** True for lock and election tables, whose oldest entry is the holder. */
export function isLockTable(table: string): boolean {
  return /^(?:lock|election)\/./s.test(table);
}

/** Validates a table name or key. Returns a message that starts with `path`, or undefined. */
export function nameFault(name: unknown, path: string): string | undefined {
  const { nameLength } = coordinationLimits;
  if (typeof name !== "string" || name.length === 0 || name.length > nameLength) {
    return `${path}: must be a string of 1 to ${nameLength} characters`;
  }
  // Releases up to 4 change other names in their codec, so the members' states would diverge.
  if (name.isWellFormed() && !name.startsWith("\ufeff")) return undefined;
  return `${path}: contains a lone surrogate, or starts with a byte order mark`;
}

/**
 * The entry that only a recovery writes. Its revision is above all earlier ones, so a transaction
 * that compares it succeeds only if no recovery lost data in between.
 */
export const recoveryMark = { table: "recovery", key: "latest" } as const;
