/**
 * Writes one batch of changes to the mirror's table.
 *
 * A constraint or a trigger of the user's may refuse a row, which fails the whole statement. So a
 * refused batch is bisected, and a row that is refused alone is set aside: the feed retries it
 * later.
 *
 * A unique constraint may also refuse a valid row because of a stale one: that of a key that is set
 * aside, or one from an earlier listing, which is a pass over all sessions. Such rows are
 * displaced, that is, deleted to let the new row in.
 *
 * A row that is refused alone gets these chances, in order:
 * 1. If it is a retry, it displaces the stale rows of other refused keys (`#displaceRefused`).
 * 2. It is set aside.
 * 3. If no more keys can be, it displaces the rows of earlier listings (`#displaceUnlisted`).
 */
import { codeOf, type FollowContext, type SessionChange } from "../../../../../core/mod.ts";
import type { Connection } from "../../../shared/postgres/connections.ts";
import { jsonbText, keyText } from "./jsonb.ts";
import { attempt, type Refusal } from "./refusals.ts";
import { isUnlisted } from "./sweep.ts";

type Change = SessionChange<unknown>;

/** The SQLSTATEs of a violated unique or exclusion constraint. */
const conflictCodes = ["23505", "23P01"];

/** The writes of one transaction. */
export class RowWriter {
  /**
   * True if the last write has left a row in the table. False only means that this is not known.
   */
  hasStored = false;
  readonly #connection: Connection;
  readonly #table: string;
  readonly #context: FollowContext;
  readonly #refused: Set<string>;

  /**
   * @param table the quoted name.
   * @param refused the keys whose last change was refused, so that their rows are stale. The writer
   * updates this set.
   */
  constructor(connection: Connection, table: string, context: FollowContext, refused: Set<string>) {
    this.#connection = connection;
    this.#table = table;
    this.#context = context;
    this.#refused = refused;
  }

  /** Stores changes of different keys. It halves a refused batch, and sets a refused row aside. */
  async write(changes: readonly Change[]): Promise<void> {
    const refusal = await attempt(this.#connection, () => this.#store(changes));
    if (refusal !== undefined && changes.length > 1) {
      const half = Math.ceil(changes.length / 2);
      await this.write(changes.slice(0, half));
      await this.write(changes.slice(half));
      return;
    }
    if (refusal !== undefined) {
      const [change] = changes;
      const isStored = await this.#displaceRefused(change, refusal);
      if (!isStored) return await this.#setAside(change, refusal);
    }
    for (const { key } of changes) this.#refused.delete(key);
  }

  /** Sets a refused row aside. If no more keys can be, it displaces unlisted rows, or throws. */
  async #setAside(change: Change, refusal: Refusal): Promise<void> {
    try {
      this.#context.setAside(change.key, refusal);
      this.#refused.add(change.key);
    } catch (error) {
      const isFull = codeOf(error) === "too_large";
      if (!isFull) throw error;
      const isStored = await this.#displaceUnlisted(change, refusal);
      if (!isStored) throw error;
      this.#refused.delete(change.key);
    }
  }

  /**
   * Deletes the rows of earlier listings now, if that lets a row in. Normally they stay until the
   * listing ends, but it cannot end without this row. Returns true if it has stored the row.
   */
  async #displaceUnlisted(change: Change, { code }: Refusal): Promise<boolean> {
    const { listing, handled } = this.#context;
    if (!conflictCodes.includes(code) || handled().isListed) return false;
    if (await this.#isReferenced()) return false;
    // A key that was set aside without a refusal keeps its old row, which no listing has renewed.
    const kept = handled().setAside.filter((it) => !this.#refused.has(it));
    const values = [listing, jsonbText(kept.map(keyText))];
    const refusal = await attempt(this.#connection, async () => {
      await this.#connection.query(`DELETE FROM ${this.#table} WHERE ${isUnlisted}`, values);
      await this.#store([change]);
    });
    return refusal === undefined;
  }

  async #store(changes: readonly Change[]): Promise<void> {
    const statement = `
      WITH batch AS (
        SELECT item->>0 AS key, item->1 AS state, (item->>2)::timestamptz AS changed_at
        FROM jsonb_array_elements($1::text::jsonb) AS item
      ), deleted AS (
        DELETE FROM ${this.#table} WHERE key IN (SELECT key FROM batch WHERE state IS NULL)
      )
      INSERT INTO ${this.#table} (key, state, changed_at, listing)
      SELECT key, state, changed_at, $2::text FROM batch WHERE state IS NOT NULL
      ON CONFLICT (key) DO UPDATE
      SET state = excluded.state, changed_at = excluded.changed_at, listing = excluded.listing`;
    const batch = changes.map(({ key, state, time }) =>
      state === undefined ? [keyText(key)] : [keyText(key), state, time]
    );
    const values = [jsonbText(batch), this.#context.listing];
    const { rowCount } = await this.#connection.query(statement, values);
    this.hasStored = rowCount > 0;
  }

  /**
   * Stores a retried row that conflicts only with stale rows of other refused keys, by deleting
   * those. Their own retries bring them back. Without this, two sessions that have swapped a unique
   * value would wait for each other for ever. Returns true if it has stored the row.
   */
  async #displaceRefused(change: Change, { code }: Refusal): Promise<boolean> {
    if (!conflictCodes.includes(code) || !this.#refused.has(change.key)) return false;
    const others = [...this.#refused].filter((it) => it !== change.key).map(keyText);
    if (others.length === 0 || await this.#isReferenced()) return false;
    if (!await this.#fitsWithout(others, change)) return false;
    const holders = await this.#holdersAmong(others, [], change);
    const refusal = await attempt(this.#connection, () => this.#replace(holders, change));
    return refusal === undefined;
  }

  /**
   * Finds by bisection the candidates that a row conflicts with. The row must be known to fit once
   * all of `candidates` and `removed` are deleted. Each half is searched with the other half's
   * possible conflicts deleted, since the row may conflict with several rows.
   */
  async #holdersAmong(
    candidates: readonly string[],
    removed: readonly string[],
    change: Change,
  ): Promise<readonly string[]> {
    if (await this.#fitsWithout(removed, change)) return [];
    if (candidates.length === 1) return candidates;
    const half = Math.ceil(candidates.length / 2);
    const first = candidates.slice(0, half);
    const second = candidates.slice(half);
    const inFirst = await this.#holdersAmong(first, [...removed, ...second], change);
    const inSecond = await this.#holdersAmong(second, [...removed, ...inFirst], change);
    return [...inFirst, ...inSecond];
  }

  /** True if a foreign key could make a deletion reach the user's own tables. */
  async #isReferenced(): Promise<boolean> {
    const statement = "SELECT 1 FROM pg_constraint WHERE confrelid = $1::text::regclass";
    return (await this.#connection.query(statement, [this.#table])).rowCount > 0;
  }

  /** True if a row would be accepted once some keys are deleted. It rolls the trial back. */
  async #fitsWithout(keys: readonly string[], change: Change): Promise<boolean> {
    const refusal = await attempt(this.#connection, async () => {
      await this.#replace(keys, change);
      await this.#connection.query("ROLLBACK TO attempt");
    });
    this.hasStored = false;
    return refusal === undefined;
  }

  async #replace(keys: readonly string[], change: Change): Promise<void> {
    await this.#connection.query(
      `DELETE FROM ${this.#table} WHERE key IN (SELECT jsonb_array_elements_text($1::text::jsonb))`,
      [jsonbText(keys)],
    );
    await this.#store([change]);
  }
}
