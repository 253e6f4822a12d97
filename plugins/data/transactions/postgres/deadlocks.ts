/**
 * Wound-wait for deadlocks that span a database and another participant, which neither can see.
 *
 * Such a cycle has a transaction that is idle in the database while it waits elsewhere. That one
 * asks the server whether it blocks an older one, and if so runs again. A transaction shows its age
 * to other nodes as the key of a shared advisory lock, and only if it uses another participant too.
 * The server cannot see a wait for a pooled connection, so each node checks those itself.
 */
import { hasPriority, transactionStart } from "@mycnet/protocols/transactions";
import { type BranchContext, type Host, MycnetError, type Timer } from "../../../../core/mod.ts";
import type { Attempt } from "../attempt.ts";
import type { Result } from "../../shared/postgres/connections.ts";

/** A branch's context. One that no coordinator has created lacks the further members. */
export type Context =
  & BranchContext
  & Partial<Pick<Attempt, "isDistributed" | "isWaiting" | "isWounded" | "needsOnePhase">>
  & Partial<Pick<Attempt, "track" | "reportRefusal">>;

/** The time until the first check of an idle branch and of a statement, and between checks, in ms. */
const checks = { idleMs: 20, statementMs: 100, capMs: 200 };
/** The upper 16 bits of the keys. The start time has the next 32, and the id's random part 16. */
const firstKey = 0x6d79n << 48n;

function keyOf(id: string): bigint {
  return firstKey | BigInt(transactionStart(id) % 2 ** 32) << 16n | BigInt(`0x${id.slice(10, 14)}`);
}

/** Returns the statement that shows an attempt's age. */
export function showAgeSql(id: string): string {
  return `SELECT pg_advisory_xact_lock_shared(${keyOf(id)})`;
}

/** Returns a query that has a row if an older transaction waits for this one, even indirectly. */
function blocksOlderSql(id: string): string {
  return "WITH RECURSIVE chain(pid) AS (SELECT pid FROM pg_locks WHERE locktype = 'advisory' AND " +
    "objsubid = 1 AND (classid::bigint << 32 | objid::bigint) " +
    `BETWEEN ${firstKey} AND ${keyOf(id) - 1n} ` +
    "UNION SELECT unnest(pg_blocking_pids(pid)) FROM chain) " +
    "SELECT 1 FROM chain WHERE pid = pg_backend_pid()";
}

/** The deadlock prevention of one database on one node. */
export class WoundWait {
  readonly #host: Host;
  /** The attempts that wait for a connection, which the server cannot see, and since when. */
  readonly #connecting = new Map<Context, number>();

  constructor(host: Host) {
    this.#host = host;
  }

  /** Notes that an attempt waits for a connection, until disposed. */
  connecting(context: Context): Disposable {
    this.#connecting.set(context, this.#host.now());
    return { [Symbol.dispose]: () => void this.#connecting.delete(context) };
  }

  /**
   * Checks a branch at growing intervals, until disposed.
   * @param query asks the server. It is undefined while a statement has the connection.
   */
  watch(context: Context, query?: (text: string) => Promise<Result>): Disposable {
    const firstMs = query === undefined ? checks.statementMs : checks.idleMs;
    const blocksOlder = async () => (await query?.(blocksOlderSql(context.id)))?.rowCount;
    let timer: Timer | undefined;
    const check = async (afterMs: number) => {
      const isWounded = context.isWaiting &&
        (this.#delaysOlder(context, firstMs) || await blocksOlder());
      if (timer === undefined) return;
      if (!isWounded) return schedule(Math.min(checks.capMs, 2 * afterMs));
      context.isWounded = true;
      context.retry(new MycnetError("conflict", "an older transaction waits for its database"));
    };
    const schedule = (ms: number) => {
      timer = this.#host.after(ms, () => void check(ms).catch(() => {}));
    };
    if (context.isWaiting !== undefined) schedule(firstMs);
    return {
      [Symbol.dispose]() {
        timer?.[Symbol.dispose]();
        timer = undefined;
      },
    };
  }

  /** Checks whether an older attempt with locks elsewhere has waited `forMs` for a connection. */
  #delaysOlder({ id }: Context, forMs: number): boolean {
    const before = this.#host.now() - forMs;
    return this.#connecting.entries().some(([other, sinceMs]) =>
      sinceMs <= before && hasPriority(other.id, id) && other.isDistributed
    );
  }
}
