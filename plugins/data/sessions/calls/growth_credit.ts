/**
 * Decides what handlers may store while a shard's hosts are short of disk space.
 *
 * A shortage has a credit of bytes. A change that frees space adds to it, and one that grows the
 * data spends it, or is refused. But a handler with outside effects is never refused after it has
 * run, or a payment could go unrecorded. It overdraws the credit, and later calls of its method are
 * refused.
 */
import { type ReadRow, recordRow, type Row } from "@mycnet/protocols/sessions";
import {
  hasOutsideEffects,
  type Invocation,
  type SessionMethod,
} from "../handlers/session_type.ts";
import type { Term } from "../../shards/term/term.ts";

/** Lets a counter gain a digit, or a state a flag. */
const initialCreditBytes = 4096;
/** Deleted rows free their space only after a merge, so few of them count at once. */
const maxCreditBytes = 1024 * 1024;

/** The account of one shortage. */
interface Account {
  creditBytes: number;
  /** The methods that have stored more than the credit allowed. */
  readonly overdrawn: Set<SessionMethod>;
}

/** The credit of one shard, on its primary. Its checks throw `unavailable`. */
export class GrowthCredit {
  readonly #term: Term;
  #account: Account | undefined;

  constructor(term: Term) {
    this.#term = term;
  }

  /** Refuses a handler before it runs, if its method has overdrawn the credit. */
  checkHandler({ method, call }: Invocation): void {
    if (!this.#account?.overdrawn.has(method) || call.priority === "critical") return;
    if (this.#account.creditBytes < 0) this.#term.growth.checkRoom();
  }

  /**
   * Counts or refuses the writes of a handler.
   * @param read returns the rows that they replace.
   */
  charge(invocation: Invocation, rows: readonly Row[], read: ReadRow): void {
    const account = this.#currentAccount();
    if (account === undefined) return;
    const { method, call, transaction } = invocation;
    const bytes = this.#addedBytes(invocation, rows, read);
    // A transaction may still abort, and then it has freed nothing.
    if (bytes < 0 && transaction !== undefined) return;
    const exceedsCredit = bytes > Math.max(0, account.creditBytes);
    if (exceedsCredit && call.priority !== "critical") {
      // `checkRoom` throws during a shortage, so only a handler with outside effects gets past it.
      if (!hasOutsideEffects(method)) this.#term.growth.checkRoom();
      account.overdrawn.add(method);
    }
    account.creditBytes = Math.min(maxCreditBytes, account.creditBytes - bytes);
  }

  /**
   * Returns the net bytes that a handler's writes add. With a history, replaced rows stay on disk.
   */
  #addedBytes({ key, effects }: Invocation, rows: readonly Row[], read: ReadRow): number {
    const storedBytes = (row: string): number => sizeOf(row, read(row));
    const isKept = this.#term.keepsHistory && !effects.erasesHistory;
    if (effects.deleted) {
      const recordBytes = storedBytes(recordRow(key));
      return isKept ? recordBytes : -recordBytes;
    }
    const freedBytes = (row: string): number => isKept ? 0 : storedBytes(row);
    return rows.reduce((sum, it) => sum + sizeOf(it.key, it.value) - freedBytes(it.key), 0);
  }

  #currentAccount(): Account | undefined {
    if (!this.#term.growth.isShort) this.#account = undefined;
    else this.#account ??= { creditBytes: initialCreditBytes, overdrawn: new Set() };
    return this.#account;
  }
}

function sizeOf(key: string, value: Uint8Array | undefined): number {
  return value === undefined ? 0 : key.length + value.length;
}
