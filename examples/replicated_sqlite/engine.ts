/** SQLite on a region's heap. Every method must be called inside `region.run`. */
import { CallError, type PrimaryRegion } from "@mycnet/runtime";
import type { Database, Sqlite3Static } from "@sqlite.org/sqlite-wasm";

/** One instance of the module, with its database. */
export class Engine {
  /** True if the region had no database before. */
  readonly isNew: boolean;
  readonly #sqlite: Sqlite3Static;
  readonly #db: Database;

  /** @param maxBytes the size at which SQLite refuses to grow, and can still delete. */
  constructor(sqlite: Sqlite3Static, region: PrimaryRegion, maxBytes: number) {
    const { capi, config, oo1, wasm } = this.#sqlite = sqlite;
    this.isNew = !region.attach(config.memory, { grow: () => wasm.alloc(1 << 20) });

    // JavaScript objects are not replicated, so the region keeps the database's address.
    const root = new Uint32Array(region.bytes.buffer, 0, 1);
    if (this.isNew) root[0] = new oo1.DB(":memory:").pointer!;
    this.#db = Reflect.get(oo1.DB, "wrapHandle")(root[0]); // The package's types omit it.

    if (region.wasLoaded) capi.sqlite3_randomness(0, 0); // Reseeds.
    const pageBytes = Number(this.#db.selectValue("pragma page_size"));
    this.#db.exec(`pragma max_page_count = ${Math.floor(maxBytes / pageBytes)}`);
  }

  /** Runs statements as one transaction. */
  execute(text: string): unknown[][] {
    try {
      this.#command("begin");
      const rows = this.#db.exec(text, { returnValue: "resultRows" });
      this.#command("commit");
      return rows;
    } catch (error) {
      if (!(error instanceof this.#sqlite.SQLite3Error)) throw error; // A trap must get through.
      this.#rollBack();
      throw new CallError("invalid_argument", error.message);
    }
  }

  get pageCount(): number {
    return Number(this.#db.selectValue("pragma page_count"));
  }

  /** Returns pages of the database file, whose format is the same in every version of SQLite. */
  exportPages(first: number, count: number): Uint8Array[] {
    const query = "select data from sqlite_dbpage where pgno = ?";
    const read = (page: number) => this.#db.selectValue(query, [page]) as Uint8Array;
    return Array.from({ length: count }, (_, at) => read(first + at));
  }

  /** Opens the transaction that takes all pages, and drops that of an interrupted import. */
  beginImport(): void {
    this.#rollBack();
    this.#command("begin");
  }

  /** The first page describes all others, so it must come last. */
  importPages(first: number, pages: readonly Uint8Array[]): void {
    const sql = "insert into sqlite_dbpage (pgno, data) values (?, ?)";
    for (let at = pages.length - 1; at >= 0; at--) {
      this.#db.exec({ sql, bind: [first + at, pages[at]] });
    }
  }

  finishImport(): void {
    this.#command("commit");
    // SQLite has cached the empty schema and its page. A rollback makes it read that page again.
    this.#command("begin; pragma user_version = 0; rollback; pragma writable_schema = reset");
  }

  #rollBack(): void {
    if (!this.#sqlite.capi.sqlite3_get_autocommit(this.#db)) this.#command("rollback");
  }

  #command(text: string): void {
    this.#db.checkRc(this.#sqlite.capi.sqlite3_exec(this.#db, text, 0, 0, 0));
  }
}
