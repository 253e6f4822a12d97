/** A thread with its own connection to a SQLite database. */
import type { SqlBatch, SqlRow, SqlValue } from "../../../core/contracts/store.ts";
import { MycnetError } from "../../../core/kernel/errors.ts";
import { remedyFor } from "../../shared/storage/sqlite_errors.ts";

/**
 * The worker's program. It is a string so that it also loads from a bundle or a compiled binary.
 * Each message is one {@linkcode Task}, and gets one {@linkcode Answer}.
 *
 * `rebuild` does the work of VACUUM, which Deno allows only with all permissions: it fills a scratch
 * file, and copies that over the database in one transaction. Implicit row ids may change.
 */
const program = `
import * as sqlite from "node:sqlite";
const { DatabaseSync } = sqlite;
let database;
const statements = new Map();
function open(path, role) {
  const opened = new DatabaseSync(path);
  opened.exec("PRAGMA busy_timeout=5000; PRAGMA synchronous=FULL");
  opened.exec(role === "writer" ? "PRAGMA cache_size=-8192" : "PRAGMA query_only=1");
  // With incremental vacuum, statement journals outgrow their buffer and would go to a file.
  opened.exec("PRAGMA temp_store=MEMORY");
  return opened;
}
function prepared(sql) {
  if (!statements.has(sql)) statements.set(sql, database.prepare(sql));
  return statements.get(sql);
}
function answerQuery(query, values) {
  const rows = prepared(query).all(...values);
  const blobs = rows.flatMap(Object.values).filter((it) => it instanceof Uint8Array);
  self.postMessage({ rows }, blobs.map((it) => it.buffer));
}
function run({ sql, width, values, blobs, lengths }) {
  const statement = prepared(sql);
  for (let at = 0, offset = 0; at < lengths.length; at++) {
    if (lengths[at] >= 0) values[at] = blobs.subarray(offset, offset += lengths[at]);
  }
  for (let at = 0; at < values.length; at += width) statement.run(...values.slice(at, at + width));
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
self.onmessage = async ({ data: { path, role, close, query, values, sql, scratch, batches } }) => {
  try {
    if (close) database?.close();
    else {
      database ??= open(path, role);
      if (query) return answerQuery(query, values);
      if (database.isTransaction) database.exec("ROLLBACK");
      if (sql) database.prepare(sql).all(); // With exec, incremental_vacuum frees only one page.
      else if (scratch) await rebuild(path, scratch);
      else {
        database.exec("BEGIN IMMEDIATE");
        batches.forEach(run);
        database.exec("COMMIT");
      }
    }
    self.postMessage({});
  } catch (error) {
    self.postMessage({ error: { message: String(error?.message ?? error), errcode: error?.errcode } });
  }
};
`;

/** A batch whose byte arrays are joined unless they are given, because cloning many is slow. */
interface PackedBatch extends SqlBatch {
  readonly blobs: Uint8Array<ArrayBuffer>;
  /** The length of each value that is a byte array, otherwise -1. */
  readonly lengths: Int32Array;
}

type Role = "writer" | "reader";

/** A transaction, a query, a statement, a rebuild through a scratch file, or the connection's end. */
type Task =
  | { readonly batches: readonly PackedBatch[] }
  | { readonly query: string; readonly values: readonly SqlValue[] }
  | { readonly sql: string }
  | { readonly scratch: string }
  | { readonly close: true };

/** The result of a task. */
interface Answer {
  readonly rows?: SqlRow[];
  readonly error?: { readonly message: string; readonly errcode: number | undefined };
}

/** Runs one task at a time. The thread starts with the first. */
export class SqlWorker implements AsyncDisposable {
  readonly #path: string;
  readonly #role: Role;
  #worker: Worker | undefined;
  #idle: Promise<unknown> = Promise.resolve();

  constructor(path: string, role: Role) {
    this.#path = path;
    this.#role = role;
  }

  /** Runs `work` after all earlier work. Only such work may call `send`. */
  inOrder<T>(work: () => Promise<T>): Promise<T> {
    const done = this.#idle.then(work);
    this.#idle = done.catch(() => {});
    return done;
  }

  /** Runs a task, and returns the rows of a query. @throws `unavailable`. */
  send(task: Task): Promise<SqlRow[]> {
    const worker = this.#worker ??= new Worker(programUrl(), { type: "module" });
    return new Promise((resolve, reject) => {
      const fail = (cause: NonNullable<Answer["error"]>): void => {
        const verb = this.#role === "writer" ? "written" : "read";
        const message = `${this.#path} cannot be ${verb}: ${cause.message}`;
        reject(
          new MycnetError("unavailable", message, { remedy: remedyFor(cause.message), cause }),
        );
      };
      worker.onmessage = ({ data: { rows = [], error } }: MessageEvent<Answer>) =>
        error === undefined ? resolve(rows) : fail(error);
      worker.onerror = (event) => {
        event.preventDefault();
        worker.terminate();
        this.#worker = undefined;
        fail({ message: event.message, errcode: undefined });
      };
      const buffers = "batches" in task ? task.batches.flatMap(buffersOf) : [];
      worker.postMessage({ path: this.#path, role: this.#role, ...task }, buffers);
    });
  }

  async [Symbol.asyncDispose](): Promise<void> {
    await this.#idle;
    // All writes are durable already, so a failure to close loses nothing.
    if (this.#worker !== undefined) {
      await this.send({ close: true }).catch(() => {});
    }
    this.#worker?.terminate();
  }
}

function programUrl(): string {
  return `data:text/javascript,${encodeURIComponent(program)}`;
}

/** Returns the buffers that move to the worker with a batch. */
function buffersOf({ values, blobs }: PackedBatch): ArrayBuffer[] {
  const buffers = new Set([blobs.buffer]);
  for (const value of values) {
    if (value instanceof Uint8Array) buffers.add(value.buffer as ArrayBuffer);
  }
  return [...buffers];
}

/** Prepares a batch for a task. */
export function pack({ sql, width, values, isGiven }: SqlBatch): PackedBatch {
  if (isGiven) return { sql, width, values, blobs: new Uint8Array(), lengths: new Int32Array() };
  let size = 0;
  for (const value of values) {
    if (value instanceof Uint8Array) size += value.length;
  }
  const blobs = new Uint8Array(size);
  const lengths = new Int32Array(values.length).fill(-1);
  let offset = 0;
  const others = values.map((value, at): SqlValue => {
    if (!(value instanceof Uint8Array)) return value;
    blobs.set(value, offset);
    offset += lengths[at] = value.length;
    return null;
  });
  return { sql, width, values: others, blobs, lengths };
}
