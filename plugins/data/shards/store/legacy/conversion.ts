/**
 * Converts a `sessions.db` of version 1 before its shards open, or finishes a conversion that an
 * earlier release has begun. It converts all shards, also those of types that are not hosted.
 *
 * Version 1 has its rows in a plain SQL table (plain_table.ts). Each shard's rows are copied to an
 * LSM tree, page by page and still encrypted, so no state key is needed. The table remains
 * authoritative until a last write marks the tree as complete. After a crash or a full disk, that
 * shard's copying simply starts again.
 */
import {
  backOff,
  errorFields,
  type Host,
  SerialQueue,
  textOf,
  withoutCallContext,
} from "../../../../../core/mod.ts";
import { startProgressed } from "../../../../shared/node/start_progress.ts";
import {
  type Disk,
  diskRefusal,
  megabytes,
  spareBytes,
} from "../../../../shared/storage/disk_reserve.ts";
import type { ShardDatabase } from "../database/database.ts";
import { schema, schemaPartsOf } from "../database/schema.ts";
import { type ShardSql, storedShardsOf } from "../database/shard_sql.ts";
import type { StoredTree } from "../lsm/stored_tree.ts";
import { StoredRows } from "../stored/stored_rows.ts";
import { PlainTable } from "./plain_table.ts";

/** The pause after each step, in which the event loop does other work, in ms. */
const pauseMs = 1;
/** The shortest time between two lines of progress, in ms. */
const progressEveryMs = 10_000;
/** What a tree takes for each row, besides its key and value. */
const rowOverheadBytes = 32;
/** Allows for the unused ends of pages. */
const pageOverhead = 1.25;
const retries = { initial: 1000, cap: 10_000, least: 0.5 } as const;

/** Release 3 stored no checksums. Its rows and checkpoints are listed without one. */
const listRows = `
  INSERT INTO checksums SELECT type, shard, key, NULL FROM rows;
  INSERT INTO checksums SELECT type, shard, '', NULL FROM shards;
`;

/** The dependencies of {@linkcode Conversion}. */
export interface ConversionDependencies {
  readonly host: Host;
  readonly databases?: Disk;
  /** Called once the database can be used. The old rows may have left free space. */
  readonly converted: () => void;
}

/** The conversion of one database. Nothing else may use the database until it is done. */
export class Conversion {
  isDone = false;
  /** Why the latest attempt has failed. */
  problem: string | undefined;
  /** The shards that are not converted yet. */
  shardsLeft = 0;
  /** Resolves once it is done or stopped, or has found damage. It never rejects. */
  readonly ended: Promise<void>;
  readonly #database: ShardDatabase;
  readonly #dependencies: ConversionDependencies;
  readonly #signal: AbortSignal;
  /** Runs the attempts and `erase` one at a time. */
  readonly #turns = new SerialQueue(64, "operations are waiting for the conversion of sessions.db");
  /** The room that a shard's tree needs, by its label, so that a retry need not read the rows. */
  readonly #neededBytes = new Map<string, number>();

  /** Starts at once, and retries until it is done. */
  constructor(database: ShardDatabase, dependencies: ConversionDependencies, stopped: AbortSignal) {
    this.#database = database;
    this.#dependencies = dependencies;
    this.#signal = AbortSignal.any([stopped, database.damage]);
    this.ended = withoutCallContext(() => this.#run());
  }

  /** Describes what is left to do, while an attempt runs. */
  get progress(): string | undefined {
    if (this.shardsLeft === 0 || this.problem !== undefined || this.#signal.aborted) {
      return undefined;
    }
    const shards = this.shardsLeft === 1 ? "1 shard is" : `${this.shardsLeft} shards are`;
    return `sessions.db is being converted: ${shards} left`;
  }

  /** Resolves once the running attempt has succeeded or failed. */
  get attempted(): Promise<unknown> {
    return this.#turns.idle;
  }

  /** Deletes the shards of some types between two attempts, which may make room for the others. */
  erase(isErased: (type: string) => boolean): Promise<void> {
    return this.#turns.take(async () => {
      this.#signal.throwIfAborted();
      this.#completeSchema();
      for (const shard of storedShardsOf(this.#database)) {
        if (!isErased(shard.type)) continue;
        await this.#emptyTable(new PlainTable(shard));
        await rowsOf(shard).erase();
      }
    });
  }

  async #run(): Promise<void> {
    const { host } = this.#dependencies;
    for (let failures = 1; !this.#signal.aborted; failures++) {
      try {
        return await this.#turns.take(() => this.#convertAll());
      } catch (error) {
        if (this.#signal.aborted) return;
        const problem = `${this.#database.file.path} is not converted yet: ${textOf(error)}`;
        if (problem !== this.problem) {
          const fields = { shardsLeft: this.shardsLeft, ...errorFields(error) };
          host.log.warn("Could not convert the session database; retrying.", fields);
        }
        this.problem = problem;
        await backOff(host, retries, failures, this.#signal);
      }
    }
  }

  async #convertAll(): Promise<void> {
    const { host, converted } = this.#dependencies;
    this.#completeSchema();
    const shards = storedShardsOf(this.#database);
    const left = shards.filter(needsConversion);
    let nextProgressMs = host.now();
    this.shardsLeft = left.length;
    for (const shard of left) {
      const table = new PlainTable(shard);
      const { tree } = rowsOf(shard);
      if (!tree.isComplete) await this.#resetTreeAndCheckRoom(shard, table, tree);
      this.problem = undefined;
      if (host.now() >= nextProgressMs) {
        nextProgressMs = host.now() + progressEveryMs;
        const fields = { shardsLeft: this.shardsLeft, shards: shards.length };
        host.log.info("Converting the session database.", fields);
      }
      if (!tree.isComplete) await this.#copy(shard, table, tree);
      await this.#emptyTable(table);
      this.shardsLeft--;
    }
    if (left.length > 0) host.log.info("Converted the session database.", { shards: left.length });
    this.problem = undefined;
    this.isDone = true;
    converted();
  }

  /** Adds the SQL tables that a file of an older release lacks. */
  #completeSchema(): void {
    const database = this.#database;
    const parts = schemaPartsOf(database.file.database);
    if (!parts.includes("checksums")) database.changeSchema(schema.checksums + listRows);
    if (!parts.includes("trees")) database.changeSchema(schema.trees);
  }

  /**
   * Deletes an unfinished tree, and checks that the disk can hold the shard twice, since the table
   * keeps its rows until the tree is done.
   */
  async #resetTreeAndCheckRoom(
    shard: ShardSql,
    table: PlainTable,
    tree: StoredTree,
  ): Promise<void> {
    // An earlier release may have changed the table since it copied these rows.
    if (tree.version.sstables.length > 0) await tree.erase();
    if (!table.hasRows()) return;
    // The estimate reads all rows, so it is skipped if the disk clearly has room.
    if (spareBytes(this.#dependencies.databases) > 2 * this.#database.liveBytes) return;
    const bytes = this.#neededBytes.get(shard.label) ?? await this.#estimateTreeBytes(table);
    this.#neededBytes.set(shard.label, bytes);
    this.#checkRoom(shard, bytes);
  }

  async #estimateTreeBytes(table: PlainTable): Promise<number> {
    let total = 0;
    for (const { rows, bytes } of table.sizes()) {
      total += bytes + rows * rowOverheadBytes;
      await this.#pause();
    }
    return pageOverhead * total;
  }

  /** @throws `unavailable` if writing `bytes` would use the disk's reserve. */
  #checkRoom({ label }: ShardSql, bytes: number): void {
    const roomBytes = spareBytes(this.#dependencies.databases) + this.#database.unusedBytes;
    if (bytes <= roomBytes) return;
    throw diskRefusal(`${label} waits for ${megabytes(bytes - roomBytes)} more free disk space`);
  }

  async #copy(shard: ShardSql, table: PlainTable, tree: StoredTree): Promise<void> {
    try {
      for (let page = table.page(""); page !== undefined; page = table.page(page.last)) {
        // Stop if the disk has reached its reserve meanwhile.
        this.#checkRoom(shard, 0);
        await tree.write(page.rows, { isComplete: false });
        await this.#pause();
      }
      await tree.write([], { isComplete: true });
    } catch (error) {
      // The disk may be full. If this fails too, the next attempt deletes the unfinished tree.
      if (!this.#signal.aborted) await tree.erase().catch(() => {});
      throw error;
    }
  }

  async #emptyTable(table: PlainTable): Promise<void> {
    while (table.hasRows()) {
      await table.deleteSome();
      await this.#pause();
    }
  }

  /** Lets other work run, and reports that the node's start is making progress. */
  #pause(): Promise<void> {
    const { host } = this.#dependencies;
    host.emit(startProgressed, undefined);
    return host.sleep(pauseMs, this.#signal);
  }
}

function rowsOf({ database, type, shard }: ShardSql): StoredRows {
  return StoredRows.of(database, type, shard);
}

function needsConversion(shard: ShardSql): boolean {
  if (new PlainTable(shard).hasRows()) return true;
  const { tree } = rowsOf(shard);
  return !tree.isComplete && tree.version.sstables.length > 0;
}
