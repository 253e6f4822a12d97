/**
 * Participants that a failover can revert, such as a database with an asynchronous standby.
 *
 * There, work can be prepared again after its commit, when its record is gone. So an absent record
 * must not mean an abort, and an abort keeps its record until these participants have confirmed it.
 * The xid names them: their receipts come first, after the entry `r=<their number>`.
 */
import { parseGlobalXid, type TransactionRecord, xidTag } from "@mycnet/protocols/transactions";
import { codeOf, MycnetError } from "../../../core/mod.ts";

const countKey = "r";

/** The members of a branch that go into its xid. */
export interface Receipted {
  readonly receipt?: string | undefined;
  /** True if a failover can revert it. Its abort must then throw while a prepare can succeed. */
  readonly isRevertible?: boolean | undefined;
}

/** Returns the receipts of a global xid. */
export function receiptsOf(branches: ReadonlyMap<string, Receipted>): Map<string, string> {
  const all = [...branches].filter(([, it]) => it.receipt);
  const revertible = all.filter(([, it]) => it.isRevertible);
  const receipts = new Map<string, string>();
  if (revertible.length > 0) receipts.set(countKey, `${revertible.length}`);
  for (const [name, it] of [...revertible, ...all]) receipts.set(xidTag(name), it.receipt!);
  return receipts;
}

/** Returns a participant's receipt if the global xid names it as revertible. */
export function revertibleReceipt(xid: string, tag: string): string | undefined {
  const [[key, count] = [], ...receipts] = parseGlobalXid(xid)?.receipts ?? [];
  return key === countKey ? new Map(receipts.slice(0, Number(count))).get(tag) : undefined;
}

/** Returns those of `participants` that the global xid names as revertible. */
export function revertibleOf(xid: string, participants: readonly string[]): string[] {
  return participants.filter((it) => revertibleReceipt(xid, xidTag(it)) !== undefined);
}

/** Returns the record of an abort, or undefined if its absence says enough. */
export function abortedRecord(record: TransactionRecord): TransactionRecord | undefined {
  const participants = revertibleOf(record.xid, record.participants);
  return participants.length === 0 ? undefined : { ...record, state: "aborted", participants };
}

/** Returns the error of a commit that finds neither prepared work nor evidence of its commit. */
export function workLost(participant: string): MycnetError {
  const message = `"${participant}" has neither the prepared work nor evidence of its commit, so ` +
    "a failover may have lost it";
  return new MycnetError("transaction_incomplete", message, {
    remedy: "Do not run it again. Check and repair that database's data, then confirm with " +
      "`mycnet transactions commit <id> --yes`.",
  });
}

/** Checks whether an error came from {@linkcode workLost}. */
export function isWorkLost(error: unknown): error is MycnetError {
  return codeOf(error) === "transaction_incomplete";
}
