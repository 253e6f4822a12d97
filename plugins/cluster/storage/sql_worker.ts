/** A thread with its own connection to a SQLite database. */
import { joinBytes } from "@mycnet/protocols/bytes";
import { MycnetError, type SqlBatch, type SqlRow, type SqlValue } from "../../../core/mod.ts";
import { remedyFor, type SqliteError } from "../../shared/storage/sqlite_errors.ts";
import { LookupMailbox, mailboxProgram } from "./lookup_mailbox.ts";

/**
 * The worker's program. It is a string so that it also loads from a bundle or a compiled binary.
 * The first message sets it up. Each further one is a {@linkcode Task}, and gets an {@linkcode Answer}.
 *
 * `rebuild` does the work of VACUUM, which Deno allows only with all permissions: it fills a scratch
 * file, and copies that over the database in one transaction. Implicit row ids may change.
 */
const program = `
import * as sqlite from "node:sqlite";
const { DatabaseSync } = sqlite;
let database;
let setup;
let lookup;
const statements = new Map();
const usualBusyMs = 5000;
function open(path, role) {
  const opened = new DatabaseSync(path);
  opened.exec("PRAGMA busy_timeout=" + usualBusyMs + "; PRAGMA synchronous=FULL");
  opened.exec(role === "writer" ? "PRAGMA cache_size=-8192" : "PRAGMA query_only=1");
  // With incremental vacuum, statement journals outgrow their buffer and would go to a file.
  opened.exec("PRAGMA temp_store=MEMORY");
  return opened;
}
function prepared(sql) {
  if (!statements.has(sql)) statements.set(sql, database.prepare(sql));
  return statements.get(sql);
}
function answerQuery(query, values, isLookup) {
  const rows = prepared(query).all(...values);
  if (isLookup) lookup = prepared(query);
  const blobs = rows.flatMap(Object.values).filter((it) => it instanceof Uint8Array);
  self.postMessage({ rows }, blobs.map((it) => it.buffer));
}
function unpack(batches, blobs) {
  let offset = 0;
  for (const { values, blobPlaces } of batches) {
    for (const at of blobPlaces) values[at] = blobs.subarray(offset, offset += values[at]);
  }
}
function run({ sql, width, values }) {
  const statement = prepared(sql);
  for (let at = 0; at < values.length; at += width) statement.run(...values.slice(at, at + width));
}
// Nothing makes this thread collect its garbage when the process is close to its memory limit.
function free(batches) {
  for (const { values } of batches) {
    for (const it of values) if (it instanceof Uint8Array && it.length > 0) it.buffer.transfer(0);
  }
}
function execute(sql, busyMs = usualBusyMs) {
  database.exec("PRAGMA busy_timeout=" + busyMs);
  try {
    database.prepare(sql).all(); // With exec, incremental_vacuum frees only one page.
  } finally {
    database.exec("PRAGMA busy_timeout=" + usualBusyMs);
  }
}
async function rebuild(path, scratch) {
  const copy = new DatabaseSync(scratch);
  try {
    for (const name of ["page_size", "auto_vacuum", "user_version", "application_id"]) {
      const value = name === "auto_vacuum" ? "INCREMENTAL" : database.prepare("PRAGMA " + name).get()[name];
      copy.exec("PRAGMA " + name + "=" + value);
    }
    copy.exec("PRAGMA journal_mode=MEMORY; PRAGMA synchronous=OFF; PRAGMA foreign_keys=0; BEGIN");
    const parts = database.prepare("SELECT * FROM sqlite_schema WHERE sql IS NOT NULL").all();
    for (const { type, sql } of parts) if (type !== "trigger") copy.exec(sql);
    for (const { name } of parts.filter((it) => it.type === "table")) {
      const select = database.prepare("SELECT * FROM [" + name + "]");
      select.setReadBigInts(true);
      let insert;
      for (const row of select.iterate()) {
        const values = Object.values(row);
        insert ??= copy.prepare("INSERT INTO [" + name + "] VALUES (" + values.map(() => "?") + ")");
        insert.run(...values);
      }
    }
    for (const { type, sql } of parts) if (type === "trigger") copy.exec(sql);
    copy.exec("COMMIT");
    await sqlite.backup(copy, path, { rate: 2 ** 30 });
  } finally {
    copy.close();
  }
}
${mailboxProgram}
self.onmessage = async ({ data }) => {
  if (setup === undefined) setup = data;
  else await answer(data);
  if (setup.mailbox && !data.close) serveLookups(setup.mailbox, database, lookup);
};
async function answer({ close, query, values, isLookup, sql, busyMs, scratch, batches, blobs }) {
  const { path, role } = setup;
  try {
    if (close) database?.close();
    else {
      database ??= open(path, role);
      if (database.isTransaction) database.exec("ROLLBACK");
      if (query) return answerQuery(query, values, isLookup);
      if (sql) execute(sql, busyMs);
      else if (scratch) await rebuild(path, scratch);
      else {
        unpack(batches, blobs);
        database.exec("BEGIN IMMEDIATE");
        batches.forEach(run);
        database.exec("COMMIT");
        free(batches);
      }
    }
    self.postMessage({});
  } catch (error) {
    const message = String(error?.message ?? error);
    self.postMessage({ error: { message, code: error?.code, errcode: error?.errcode } });
  }
}
`;

interface PackedBatch extends SqlBatch {
  /** The positions of the values that stand for a part of `blobs`. Each is that part's length. */
  readonly blobPlaces: readonly number[];
}

/** Batches whose byte arrays are joined unless they are given, because cloning many is slow. */
interface PackedTransaction {
  readonly batches: readonly PackedBatch[];
  readonly blobs: Uint8Array;
}

type Role = "writer" | "reader" | "lookups";

interface Query {
  readonly query: string;
  readonly values: readonly SqlValue[];
  /** Makes it the query of the lookups that come through the mailbox. */
  readonly isLookup?: boolean;
}

/** A transaction, a query, a statement, a rebuild through a scratch file, or the connection's end. */
type Task =
  | PackedTransaction
  | Query
  | { readonly sql: string; readonly busyMs?: number }
  | { readonly scratch: string }
  | { readonly close: true };

/** The result of a task. */
interface Answer {
  readonly rows?: SqlRow[];
  readonly error?: SqliteError;
}

/** Runs one task at a time. The thread starts with the first. */
export class SqlWorker implements AsyncDisposable {
  readonly #path: string;
  readonly #role: Role;
  #worker: Worker | undefined;
  /** Only the thread for lookups has one. */
  #mailbox: LookupMailbox | undefined;
  /** The query that the thread runs for the mailbox. */
  #lookupQuery: string | undefined;
  #idle: Promise<unknown> = Promise.resolve();

  constructor(path: string, role: Role) {
    this.#path = path;
    this.#role = role;
  }

  /** Runs `work` after all earlier work. Only such work may call `send` and `lookUp`. */
  inOrder<T>(work: () => Promise<T>): Promise<T> {
    const done = this.#idle.then(work);
    this.#idle = done.catch(() => {});
    return done;
  }

  /** Runs a task, and returns the rows of a query. @throws `unavailable`. */
  send(task: Task): Promise<SqlRow[]> {
    const worker = this.#worker ??= this.#start();
    return new Promise((resolve, reject) => {
      const fail = (cause: SqliteError): void => {
        const verb = this.#role === "writer" ? "written" : "read";
        const message = `${this.#path} cannot be ${verb}: ${cause.message}`;
        reject(
          new MycnetError("unavailable", message, { remedy: remedyFor(cause), cause }),
        );
      };
      worker.onmessage = ({ data }: MessageEvent<Answer>) =>
        data.error === undefined ? resolve(data.rows ?? []) : fail(data.error);
      worker.onerror = (event) => {
        event.preventDefault();
        worker.terminate();
        this.#worker = undefined;
        this.#lookupQuery = undefined;
        this.#mailbox?.abandon();
        fail({ message: event.message });
      };
      const buffers = "batches" in task ? buffersOf(task) : [];
      worker.postMessage(task, buffers);
      this.#mailbox?.announceMessage();
    });
  }

  /**
   * Runs a query for at least the first key, and returns the blobs in the column `data`. They are
   * valid until the next call. @throws `unavailable`.
   */
  async lookUp(query: string, keys: readonly number[]): Promise<(Uint8Array | undefined)[]> {
    const found = query === this.#lookupQuery ? await this.#mailbox!.lookUp(keys) : [];
    if (found.length > 0) return found;
    // Only a message can carry a new query, an error or a blob of any size.
    const [row] = await this.send({ query, values: [keys[0]], isLookup: true });
    this.#lookupQuery = query;
    return [row?.data instanceof Uint8Array ? row.data : undefined];
  }

  async [Symbol.asyncDispose](): Promise<void> {
    await this.#idle;
    // All writes are durable already, so a failure to close loses nothing.
    if (this.#worker !== undefined) {
      await this.send({ close: true }).catch(() => {});
    }
    this.#worker?.terminate();
  }

  #start(): Worker {
    const worker = new Worker(programUrl(), { type: "module" });
    if (this.#role === "lookups") this.#mailbox = new LookupMailbox();
    worker.postMessage({ path: this.#path, role: this.#role, mailbox: this.#mailbox?.shared });
    return worker;
  }
}

function programUrl(): string {
  return `data:text/javascript,${encodeURIComponent(program)}`;
}

/** Returns the buffers that move to the worker with a transaction. */
function buffersOf({ batches, blobs }: PackedTransaction): ArrayBuffer[] {
  const buffers = new Set([blobs.buffer as ArrayBuffer]);
  for (const value of batches.flatMap((it) => it.values)) {
    if (value instanceof Uint8Array) buffers.add(value.buffer as ArrayBuffer);
  }
  return [...buffers];
}

/** Prepares the batches of a transaction for a task. */
export function pack(batches: readonly SqlBatch[]): PackedTransaction {
  const blobs: Uint8Array[] = [];
  const packBatch = ({ sql, width, values, isGiven }: SqlBatch): PackedBatch => {
    const blobPlaces: number[] = [];
    const packed = values.map((value, at): SqlValue => {
      if (isGiven || !(value instanceof Uint8Array)) return value;
      blobs.push(value);
      blobPlaces.push(at);
      return value.length;
    });
    return { sql, width, values: packed, blobPlaces };
  };
  const packed = batches.filter((it) => it.values.length > 0).map(packBatch);
  return { batches: packed, blobs: joinBytes(blobs) };
}
