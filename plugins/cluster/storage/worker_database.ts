/** A SQLite database with a thread each for its writes, for long reads, and for lookups. */
import {
  type BackgroundDatabase,
  type BlobVisitor,
  MycnetError,
  type OpenedDatabase,
  type SqlBatch,
  type SqlDatabase,
  type SqlRow,
  type SqlValue,
} from "../../../core/mod.ts";
import { type Disk, isNearReserve } from "../../shared/storage/disk_reserve.ts";
import type { Shrinkable } from "../../shared/storage/shrinkable.ts";
import { privateMode } from "../../shared/storage/state_files.ts";
import { pack, SqlWorker } from "./sql_worker.ts";

/** Less free space than this is left alone, in bytes. */
const minFreeBytes = 1024 * 1024;
/** A longer write-ahead log is truncated, in bytes. SQLite starts a checkpoint at about 4 MB. */
const maxLogBytes = { usual: 32 * 1024 * 1024, nearReserve: 4 * 1024 * 1024 } as const;
/** How long a truncation waits for other readers, in ms. Writes and lookups wait with it. */
const checkpointBusyMs = 50;
/** The pages that one transaction releases. Writes run between two of them. */
const stepPages = 256;
/** A file with more live data is rebuilt only while idle, because writes wait for that. */
const busyRebuildBytes = 32 * 1024 * 1024;

/** Writes that wait for the same transaction. */
interface Group {
  readonly batches: SqlBatch[];
  readonly done: Promise<void>;
}

/** Writes that arrive during a transaction share the next one (group commit). */
export class WorkerDatabase implements BackgroundDatabase, Shrinkable {
  readonly database: SqlDatabase;
  readonly path: string;
  readonly #opened: OpenedDatabase;
  readonly #writer: SqlWorker;
  readonly #reader: SqlWorker;
  /** Calls wait for lookups, and a long read from a cold disk can take seconds. */
  readonly #lookups: SqlWorker;
  readonly #disk: Disk | undefined;
  /** What the last truncation has left of the log, because another process was reading it. */
  #pinnedLogBytes = 0;
  #waiting: Group | undefined;
  #closed = false;

  constructor(opened: OpenedDatabase, disk?: Disk) {
    this.#disk = disk;
    this.#opened = opened;
    this.database = opened.database;
    this.path = opened.path;
    this.#writer = new SqlWorker(opened.path, "writer");
    this.#reader = new SqlWorker(opened.path, "reader");
    this.#lookups = new SqlWorker(opened.path, "lookups");
  }

  write(batches: readonly SqlBatch[]): Promise<void> {
    if (this.#closed) return Promise.reject(new MycnetError("closed", `${this.path} is closed`));
    if (this.#waiting === undefined) {
      const group: SqlBatch[] = [];
      const done = this.#writer.inOrder(async () => {
        this.#waiting = undefined;
        await this.#writer.send(pack(group)).finally(() => this.#boundLog());
      });
      this.#waiting = { batches: group, done };
    }
    this.#waiting.batches.push(...batches);
    return this.#waiting.done;
  }

  read(query: string, values: readonly SqlValue[]): Promise<SqlRow[]> {
    return this.#inOrder(this.#reader, () => this.#reader.send({ query, values }));
  }

  lookUp(query: string, keys: readonly number[], visitor: BlobVisitor): Promise<void> {
    return this.#inOrder(this.#lookups, async () => {
      for (let done = 0; done < keys.length;) {
        const blobs = await this.#lookups.lookUp(query, keys.slice(done));
        blobs.forEach((blob, at) => visitor(keys[done + at], blob));
        done += blobs.length;
      }
    });
  }

  get bytes(): number {
    return sizeOf(this.path) + this.#logBytes;
  }

  async shrink(isIdle: boolean): Promise<void> {
    const run = (sql: string) =>
      this.#closed ||
      this.#writer.inOrder(() => this.#writer.send({ sql }).finally(() => this.#boundLog()));
    const scratch = `${this.path}-rebuild`;
    if (sizeOf(scratch) > 0) await Deno.remove(scratch); // A crash has left it.
    if (this.#closed) return;
    const [pages, free, pageBytes, isIncremental] = [
      "page_count",
      "freelist_count",
      "page_size",
      "auto_vacuum",
    ]
      .map((name) => this.#pragma(name));
    const liveBytes = (pages - free) * pageBytes;
    // A rebuild writes the scratch file and the log. It frees space, so it may use the reserve.
    const mayRebuild = free >= pages / 2 && (isIdle || liveBytes < busyRebuildBytes) &&
      2 * liveBytes < (this.#disk?.freeBytes?.() ?? Infinity);
    const isEager = isIdle || isNearReserve(this.#disk);
    // A busy writer soon uses a few free pages again.
    const isDue = free * pageBytes >= minFreeBytes &&
      (isIncremental ? isEager || free >= pages / 4 : mayRebuild);
    if (isDue && isIncremental) {
      for (let left = free; left > 0; left -= stepPages) {
        await run(`PRAGMA incremental_vacuum(${stepPages})`);
      }
    } else if (isDue) await this.#writer.inOrder(() => this.#rebuild(scratch));
    if (isDue || (isEager && this.bytes - pages * pageBytes >= minFreeBytes)) {
      await this.#writer.inOrder(() => this.#truncateLog());
    }
  }

  async [Symbol.asyncDispose](): Promise<void> {
    if (this.#closed) return;
    this.#closed = true;
    await this.#reader[Symbol.asyncDispose]();
    await this.#lookups[Symbol.asyncDispose]();
    await this.#writer[Symbol.asyncDispose]();
    this.#opened[Symbol.dispose]();
  }

  #inOrder<T>(worker: SqlWorker, work: () => Promise<T>): Promise<T> {
    if (this.#closed) return Promise.reject(new MycnetError("closed", `${this.path} is closed`));
    return worker.inOrder(work);
  }

  get #logBytes(): number {
    return sizeOf(`${this.path}-wal`);
  }

  /** SQLite reuses its log only at a moment without readers, which may never come by itself. */
  async #boundLog(): Promise<void> {
    const bytes = this.#logBytes - this.#pinnedLogBytes;
    if (bytes <= maxLogBytes.nearReserve) return;
    if (bytes <= maxLogBytes.usual && !isNearReserve(this.#disk)) return;
    // The write is durable in the log, so it has not failed. The next one tries again.
    await this.#truncateLog().catch(() => {});
  }

  /** Empties the log between two reads. Call it in the writer's turn. */
  async #truncateLog(): Promise<void> {
    if (this.#closed) return;
    const checkpoint = (mode: string) =>
      this.#writer.send({ sql: `PRAGMA wal_checkpoint(${mode})`, busyMs: checkpointBusyMs });
    await this.#reader.inOrder(async () => {
      // Calls wait for lookups, so those go on while most pages are copied.
      await checkpoint("PASSIVE");
      await this.#lookups.inOrder(() => checkpoint("TRUNCATE"));
    });
    this.#pinnedLogBytes = this.#logBytes;
  }

  #pragma(name: string): number {
    return Number(this.database.prepare(`PRAGMA ${name}`).get()![name]);
  }

  /** Converts a file that was created without incremental vacuum, as by release 3. */
  async #rebuild(scratch: string): Promise<void> {
    await Deno.writeFile(scratch, new Uint8Array(), { mode: privateMode });
    try {
      await this.#writer.send({ scratch }).finally(() => Deno.remove(scratch));
    } catch (error) {
      await this.#truncateLog(); // The attempt may have filled the disk.
      throw error;
    }
  }
}

function sizeOf(path: string): number {
  try {
    return Deno.statSync(path).size;
  } catch {
    return 0;
  }
}
