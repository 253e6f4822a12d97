/**
 * The latest holder of each lock whose work this node has admitted, on disk.
 *
 * The cluster forgets a holder at its release. Without this record, a node that has restarted would
 * handle an earlier holder's message after the work of a later one.
 */
import { createHash } from "node:crypto";
import {
  type Databases,
  type OpenedDatabase,
  type RateLimitedLogger,
  textOf,
} from "../../../core/mod.ts";

const fileName = "fences.db";
/** The number of latest admissions that are kept. The older ones are merged into one epoch. */
const maxRecords = 100_000;

const schema = `
  CREATE TABLE IF NOT EXISTS seen (lock TEXT NOT NULL UNIQUE, epoch INTEGER NOT NULL);
  CREATE TABLE IF NOT EXISTS forgotten AS SELECT 0 AS epoch`;

/** Stores the epochs. A node without a usable disk stores none. */
export class SeenEpochs implements Disposable {
  readonly #databases: () => Databases | undefined;
  readonly #log: Pick<RateLimitedLogger, "say">;
  #file: { readonly provider: Databases; readonly opened: OpenedDatabase } | undefined;

  constructor(databases: () => Databases | undefined, log: Pick<RateLimitedLogger, "say">) {
    this.#databases = databases;
    this.#log = log;
  }

  /** Returns an epoch that no admitted one of this lock exceeds, or undefined if that is unknown. */
  highest(affinity: string): number | undefined {
    return this.#use((database) => {
      const row = database.prepare("SELECT epoch FROM seen WHERE lock = ?").get(keyOf(affinity)) ??
        database.prepare("SELECT epoch FROM forgotten").get();
      return row?.epoch as number | undefined;
    });
  }

  /** Records the epoch of a lock's latest holder. */
  record(affinity: string, epoch: number): void {
    this.#use((database) => {
      database.exec("BEGIN");
      const { lastInsertRowid } = database.prepare("INSERT OR REPLACE INTO seen VALUES (?, ?)")
        .run(keyOf(affinity), epoch);
      const lastForgotten = Number(lastInsertRowid) - maxRecords;
      database.prepare(
        `UPDATE forgotten SET epoch =
           max(epoch, (SELECT coalesce(max(epoch), 0) FROM seen WHERE rowid <= ?))`,
      ).run(lastForgotten);
      database.prepare("DELETE FROM seen WHERE rowid <= ?").run(lastForgotten);
      database.exec("COMMIT");
    });
  }

  [Symbol.dispose](): void {
    const opened = this.#file?.opened;
    this.#file = undefined;
    opened?.[Symbol.dispose]();
  }

  /** A failing disk must not refuse the lock's present holder, so errors are only logged. */
  #use<T>(work: (database: OpenedDatabase["database"]) => T): T | undefined {
    const provider = this.#databases();
    if (provider === undefined || provider.unavailable !== undefined) return undefined;
    try {
      if (this.#file?.provider !== provider) {
        this[Symbol.dispose]();
        this.#file = { provider, opened: provider.open(fileName) };
        this.#file.opened.database.exec(schema);
      }
      return work(this.#file.opened.database);
    } catch (error) {
      this[Symbol.dispose](); // This also rolls back.
      this.#log.say("warn", "Cannot keep fencing tokens on disk.", { error: textOf(error) });
      return undefined;
    }
  }
}

/** The file is not encrypted, and a lock's name may hold a user's data. */
function keyOf(affinity: string): string {
  return createHash("sha256").update(affinity).digest("base64");
}
