/**
 * Deletes the rows of a mirror whose sessions no longer exist, as in mark and sweep.
 *
 * A listing is a pass over all sessions, and marks each row that it writes with its id. Once it is
 * complete, the rows with another id are deleted. A foreign key or a trigger may refuse that for
 * some rows. Those are found by bisection, and set aside for later retries.
 */
import { type FollowContext, MycnetError, textOf } from "../../../../../core/mod.ts";
import { columnsOf, type Connection } from "../../../shared/postgres/connections.ts";
import { jsonbText, keyOfText, keyText } from "./jsonb.ts";
import { attempt, type Refusal } from "./refusals.ts";

const pageRows = 1000;
/**
 * A sweep gives up after this many refused rows that it cannot set aside, since it delays changes.
 */
const maxStuckRows = 1000;
const keysIn = (parameter: string): string =>
  `(SELECT jsonb_array_elements_text(${parameter}::text::jsonb))`;

/** The condition for the rows of other listings than `$1`, except those with the keys in `$2`. */
export const isUnlisted = `listing <> $1 AND key NOT IN ${keysIn("$2")}`;

/** The deletions of one transaction. */
export class Sweep {
  /** Names the first refused row that could not be set aside. The sweep has to be repeated then. */
  failure: MycnetError | undefined;
  readonly #connection: Connection;
  readonly #table: string;
  readonly #context: FollowContext;
  readonly #refused: Set<string>;
  #stuckRows = 0;

  /**
   * @param table the quoted name.
   * @param refused the keys that are refused. The sweep adds to it.
   */
  constructor(connection: Connection, table: string, context: FollowContext, refused: Set<string>) {
    this.#connection = connection;
    this.#table = table;
    this.#context = context;
    this.#refused = refused;
  }

  /**
   * Tries one deletion, and if that is refused, goes page by page. Keys that are set aside stay.
   */
  async run(): Promise<void> {
    const { listing, handled } = this.#context;
    const values = [listing, jsonbText(handled().setAside.map(keyText))];
    const refusal = await this.#delete(isUnlisted, values);
    if (refusal === undefined) return;
    let page = await this.#keysWhere(isUnlisted, values);
    while (page.length > 0 && this.#stuckRows < maxStuckRows) {
      await this.#deleteKeys(page);
      page = await this.#keysWhere(`${isUnlisted} AND key > $3`, [...values, page.at(-1)!]);
    }
  }

  async #keysWhere(condition: string, values: string[]): Promise<string[]> {
    const statement = `SELECT coalesce(jsonb_agg(key ORDER BY key), '[]')::text
      FROM (SELECT key FROM ${this.#table} WHERE ${condition} ORDER BY key LIMIT ${pageRows}) page`;
    const [keys] = columnsOf(await this.#connection.query(statement, values));
    return JSON.parse(keys);
  }

  #delete(condition: string, values: string[]): Promise<Refusal | undefined> {
    const statement = `DELETE FROM ${this.#table} WHERE ${condition}`;
    return attempt(this.#connection, () => this.#connection.query(statement, values));
  }

  /** Halves a refused deletion, and sets a refused row aside. */
  async #deleteKeys(texts: readonly string[]): Promise<void> {
    const refusal = await this.#delete(`key IN ${keysIn("$1")}`, [jsonbText(texts)]);
    if (refusal === undefined) return;
    if (texts.length === 1) return this.#setAside(keyOfText(texts[0]), refusal);
    const half = Math.ceil(texts.length / 2);
    await this.#deleteKeys(texts.slice(0, half));
    await this.#deleteKeys(texts.slice(half));
  }

  #setAside(key: string, refusal: Refusal): void {
    try {
      this.#context.setAside(key, refusal);
      this.#refused.add(key);
    } catch (cause) {
      this.#stuckRows++;
      const message = `the row ${JSON.stringify(key)} cannot be deleted: ${textOf(cause)}`;
      this.failure ??= new MycnetError("conflict", message, { cause });
    }
  }
}
