/**
 * Applies the policy to the coordination store's tables.
 *
 * Stores and locks share one service with the records that every node needs, such as the placement
 * of shards. A node that is confined, or is no caller of that service, is therefore checked by table.
 */
import { recoveryMark, type Transaction } from "@mycnet/protocols/coordination";
import type { ActionDetails, Actor } from "@mycnet/protocols/policy";
import { type Policy, shardsTable, type TableWrite } from "../../../../core/mod.ts";
import { backupsTable, transactionsTable } from "../../../shared/backup/records.ts";
import { cronTable } from "../../../shared/coordination/cron_records.ts";
import {
  decodeExpiry,
  expiryKey,
  expiryTable,
} from "../../../shared/coordination/expiry_records.ts";
import { guestsTable } from "../../../shared/coordination/guests_table.ts";
import { formatRecord } from "../../../shared/node/cluster_format.ts";
import {
  claimsEnabled,
  keysEnabled,
  queuesEnabled,
} from "../../../shared/shards/internal_types.ts";
import { recoveringTypes } from "./recovery_access.ts";
import { coordinationService } from "./service.ts";

type Question = readonly [act: "store" | "lock", name: string, details?: ActionDetails];

/** A key of a table. Null stands for any one key, and undefined for all at once. */
type Key = ActionDetails["key"];

/** The present contents of the tables. */
interface StoredEntries {
  get(table: string, key: string): TableWrite | undefined;
  list(table: string): readonly TableWrite[];
}

/** Empty records that have the full nodes host an internal type. */
const markers: readonly TableWrite[] = [queuesEnabled, keysEnabled, claimsEnabled];
/** Each has one random id, which the first node that needs it creates. */
const idTables: readonly string[] = ["mycnet.instance", "mycnet.transactions.store"];
/** The tables whose writes have their own checks, for all nodes. */
const guardedTables: readonly string[] = [shardsTable, "memory", guestsTable];
/** The runtime's tables that every node may read. None has users' values. */
const sharedTables: ReadonlySet<string> = new Set([
  ...guardedTables,
  ...markers.map((it) => it.table),
  formatRecord.table,
  recoveryMark.table,
  backupsTable,
  "spores",
  transactionsTable,
  ...idTables,
]);

/** What one node may do with the tables. */
export class TableAccess {
  readonly #policy: Policy;
  readonly #node: Actor;

  private constructor(policy: Policy, node: Actor) {
    this.#policy = policy;
    this.#node = node;
  }

  /** Returns undefined for a node that may use every store and lock. */
  static of(policy: Policy, node: Actor): TableAccess | undefined {
    const { name } = coordinationService;
    if (policy.digest === undefined && policy.callers(name) === undefined) return undefined;
    if (policy.isSelf(node)) return undefined;
    const isLimited = policy.isConfined(node) || policy.refusal(node, "call", name) !== undefined;
    return isLimited ? new TableAccess(policy, node) : undefined;
  }

  /** Returns why the node may not read a key, and logs that. */
  checkRead(table: string, key: Key): string | undefined {
    const question = readQuestion(table, key);
    return question && this.#policy.check(this.#node, ...question);
  }

  /** True if the node may see an entry, or its deletion. */
  sees({ table, key, value }: TableWrite): boolean {
    const expiry = table === expiryTable && value !== undefined ? decodeExpiry(value) : undefined;
    if (table === expiryTable) return expiry !== undefined && this.sees(expiry);
    const question = readQuestion(table, key);
    return question === undefined || !this.#policy.refusal(this.#node, ...question);
  }

  /** Like `sees`. A node that found an expiry record in a listing would offer to sweep them all. */
  lists(entry: TableWrite): boolean {
    return entry.table !== expiryTable && this.sees(entry);
  }

  /** True if the node may still write its bound entries, such as the locks that it holds. */
  mayKeep(entries: Iterable<TableWrite>): boolean {
    for (const entry of entries) {
      const question = writeQuestion(entry, []);
      if (question && this.#policy.check(this.#node, ...question) !== undefined) return false;
    }
    return true;
  }

  /** Returns why the node may not commit a transaction, and logs that. */
  checkCommit(
    { if: conditions = [], then, else: other = [] }: Transaction,
    stored: StoredEntries,
  ): string | undefined {
    for (const writes of [then, other]) {
      for (const write of writes) {
        if (createsId(write, stored) || this.#isOwnRecovery(write, stored)) continue;
        const question = writeQuestion(write, writes);
        const refusal = question && this.#policy.check(this.#node, ...question);
        if (refusal !== undefined) return refusal;
      }
    }
    for (const { table, key } of conditions) {
      const isWritten = then.some((it) => it.table === table && it.key === key);
      const refusal = isWritten ? undefined : this.checkRead(table, key);
      if (refusal !== undefined) return refusal;
    }
    return undefined;
  }

  /** True for a write by which a host finishes a transaction that one of its types is part of. */
  #isOwnRecovery({ table, key, value, bound }: TableWrite, stored: StoredEntries): boolean {
    if (bound || table !== transactionsTable) return false;
    return recoveringTypes(stored.get(table, key)?.value, value)
      .some((type) => this.#policy.refusal(this.#node, "host", type) === undefined);
  }
}

/** Returns the name of the lock or election that has this table. */
function lockOf(table: string): string | undefined {
  return /^(?:lock|election)\/(.*)$/s.exec(table)?.[1];
}

/** Returns the name of the job that has this key. Other keys pause all jobs. */
function cronJobOf(key: string): string | undefined {
  return /^(?:job|run|request:\d+):(.*)$/s.exec(key)?.[1];
}

/** Any other table counts as a store with a name of the runtime, such as `mycnet.failovers`. */
function storeQuestion(table: string, method: "read" | "write", key: Key): Question {
  const name = table.startsWith("store/")
    ? table.slice("store/".length)
    : table.replace(/^(mycnet\.)?/, "mycnet.");
  return ["store", name, { method, key }];
}

/** A server must see who holds a lock, to check a caller's fencing token. */
function readQuestion(table: string, key: Key): Question | undefined {
  if (sharedTables.has(table) || table === expiryTable || lockOf(table) !== undefined) {
    return undefined;
  }
  if (table !== cronTable) return storeQuestion(table, "read", key);
  const job = typeof key === "string" ? cronJobOf(key) : undefined;
  return job === undefined ? undefined : ["lock", job];
}

function writeQuestion(write: TableWrite, all: readonly TableWrite[]): Question | undefined {
  const { table, key } = write;
  if (guardedTables.includes(table) || isMarker(write) || isOwnExpiry(write, all)) return undefined;
  const lock = table === cronTable ? cronJobOf(key) : lockOf(table);
  return lock === undefined ? storeQuestion(table, "write", key) : ["lock", lock];
}

function createsId({ table, value, bound }: TableWrite, stored: StoredEntries): boolean {
  if (bound || value === undefined) return false;
  return idTables.includes(table) && stored.list(table).length === 0;
}

function isMarker({ table, key, value, bound }: TableWrite): boolean {
  return value?.length === 0 && !bound &&
    markers.some((it) => it.table === table && it.key === key);
}

/** True for the expiry record of a key that the same transaction writes. */
function isOwnExpiry({ table, key, value }: TableWrite, all: readonly TableWrite[]): boolean {
  const expiry = table === expiryTable && value !== undefined ? decodeExpiry(value) : undefined;
  return expiry !== undefined && key === expiryKey(expiry.table, expiry.key) &&
    all.some((it) => it.table === expiry.table && it.key === expiry.key);
}
