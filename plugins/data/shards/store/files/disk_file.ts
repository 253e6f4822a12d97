/**
 * Manages the file `sessions.db`.
 *
 * It opens the file, has an older format converted, and _scrubs_ it daily: it reads every row to
 * find damage early. When damage is found, it closes all shards, copies the intact rows to a new
 * file, and swaps the files. The replication log then rebuilds the damaged shards.
 *
 * The states, and what `current` does in each:
 * - Converting (`conversion` is not done): it throws.
 * - In use: it returns the database, and the scrub runs.
 * - Damaged (`problem` is set): it throws, until a repair has opened the new file.
 */
import {
  backOff,
  type Databases,
  errorFields,
  MycnetError,
  orAborted,
  textOf,
  withoutCallContext,
} from "../../../../../core/mod.ts";
import { damagedPrefix } from "../../../../shared/storage/damaged_files.ts";
import { Conversion, type ConversionDependencies } from "../legacy/conversion.ts";
import { salvageUnconverted } from "../legacy/salvage.ts";
import { salvage } from "../repair/salvage.ts";
import { scrub } from "../repair/scrub.ts";
import { fileName, isDamage, openOnDisk, type ShardDatabase } from "../database/database.ts";

const damagedName = damagedPrefix + fileName;
const rebuiltName = `${fileName}.new`;
const scrubEveryMs = 24 * 60 * 60_000;
const retries = { initial: 1000, cap: 60_000, least: 0.5 } as const;

/** The dependencies of {@linkcode DiskFile}. */
export interface DiskFileDependencies extends ConversionDependencies {
  readonly databases: Databases;
  /** The base size for the caches of the database's blocks, in bytes. */
  readonly cacheBytes: number;
  /** Resolves once no shard uses the present database any more. */
  release(): Promise<unknown>;
}

/** The database of a node's durable shards. */
export class DiskFile implements AsyncDisposable {
  /** Why there is no database for now. */
  problem: string | undefined;
  /** The conversion of the present database. */
  conversion: Conversion | undefined;
  readonly #dependencies: DiskFileDependencies;
  readonly #stopped = new AbortController();
  readonly #running: Promise<void>;
  #database: ShardDatabase | undefined;

  /** @throws `unavailable`, `format_too_new`. */
  constructor(dependencies: DiskFileDependencies) {
    this.#dependencies = dependencies;
    this.#open();
    this.#running = withoutCallContext(() => this.#run());
  }

  /** The size of the file and its write-ahead log, in bytes. */
  get bytes(): number {
    return this.#database?.file.bytes ?? 0;
  }

  /** Returns the database. @throws `unavailable` while it is being converted or repaired. */
  current(): ShardDatabase {
    const damage = this.problem ?? this.#database!.damage.reason?.message;
    if (damage !== undefined) {
      throw new MycnetError("unavailable", damage, { remedy: "The node repairs it by itself." });
    }
    if (this.conversion!.isDone) return this.#database!;
    const message = this.conversion!.problem ?? `${fileName} is not converted yet`;
    throw new MycnetError("unavailable", message, { remedy: "The node tries again by itself." });
  }

  /** Like `current`, but waits for a conversion that makes progress, until the signal aborts. */
  async whenConverted(signal: AbortSignal): Promise<ShardDatabase> {
    if (this.conversion?.isDone === false) await orAborted(this.conversion.attempted, signal);
    return this.current();
  }

  async [Symbol.asyncDispose](): Promise<void> {
    this.#stopped.abort();
    await this.#running;
    await this.#database?.[Symbol.asyncDispose]();
  }

  /** Sets `problem` instead of throwing if the file is damaged. */
  #open(): void {
    const { databases, cacheBytes } = this.#dependencies;
    // A repair was interrupted between its two renames.
    if (!databases.exists(fileName) && databases.exists(rebuiltName)) {
      databases.rename?.(rebuiltName, fileName);
    }
    try {
      this.#database = openOnDisk(databases, fileName, cacheBytes);
      this.conversion = new Conversion(this.#database, this.#dependencies, this.#stopped.signal);
      this.problem = undefined;
    } catch (error) {
      if (!isDamage(error)) throw error;
      this.problem = textOf(error);
    }
  }

  /**
   * Alternates between watching for damage and repairing it. A file may be damaged at the start.
   */
  async #run(): Promise<void> {
    const { release } = this.#dependencies;
    const { signal } = this.#stopped;
    while (!signal.aborted) {
      if (this.problem === undefined) {
        await this.#scrubUntilDamaged(this.#database!);
        if (signal.aborted) return;
        this.problem = textOf(this.#database!.damage.reason);
        await release();
      }
      await this.#repairWithRetries(this.problem);
    }
  }

  /** Returns once a new file is open, or this one is disposed. */
  async #repairWithRetries(damage: string): Promise<void> {
    const { signal } = this.#stopped;
    let failures = 0;
    do {
      try {
        await this.#repair(damage);
      } catch (error) {
        if (signal.aborted) return;
        this.#reportFailedRepair(damage, error);
      }
      const isRepaired = this.problem === undefined;
      if (isRepaired) return;
      failures++;
      await backOff(this.#dependencies.host, retries, failures, signal);
    } while (!signal.aborted);
  }

  #reportFailedRepair(damage: string, error: unknown): void {
    this.problem = `${damage}; its repair needs as much free space again, and has failed: ` +
      textOf(error);
    const fields = { damage, ...errorFields(error) };
    this.#dependencies.host.log.error("Could not repair the session database; retrying.", fields);
  }

  async #scrubUntilDamaged(database: ShardDatabase): Promise<void> {
    const { host } = this.#dependencies;
    const signal = AbortSignal.any([this.#stopped.signal, database.damage]);
    await this.conversion!.ended;
    while (!signal.aborted) {
      await scrub(database, host, signal).catch((error) => {
        if (!signal.aborted) host.log.warn("Could not check the sessions.", errorFields(error));
      });
      await host.sleep(scrubEveryMs, signal).catch(() => {});
    }
  }

  /** Replaces the file by one with its intact rows. A crash at any point leaves one of the two. */
  async #repair(damage: string): Promise<void> {
    const { host, databases } = this.#dependencies;
    if (databases.rename === undefined || databases.remove === undefined) {
      throw new MycnetError("unavailable", `the databases plugin cannot replace ${fileName}`, {
        remedy: "Stop the node, move the file away and start the node again.",
      });
    }
    if (this.#database === undefined) {
      this.#open(); // An earlier attempt may have replaced the file already.
      if (this.problem === undefined) return;
    }
    // The damaged shards. Of a file that cannot even be opened, nothing is salvaged.
    let shards: string[] | "all" = "all";
    if (this.#database !== undefined) {
      for (const name of [rebuiltName, damagedName]) databases.remove(name);
      shards = await this.#rebuild(this.#database);
      await this.#database[Symbol.asyncDispose]();
      this.#database = undefined;
    }
    // The first of two renames. `#open` does the second, which puts the rebuilt file in its place.
    if (databases.exists(fileName)) databases.rename(fileName, damagedName);
    this.#open();
    const fields = { damage, kept: damagedName, shards };
    host.log.error("Replaced the damaged session database. Damaged shards are rebuilt.", fields);
  }

  /** Copies the intact rows to the file `rebuiltName`. Returns the damaged shards. */
  async #rebuild(damaged: ShardDatabase): Promise<string[] | "all"> {
    const { databases, cacheBytes } = this.#dependencies;
    try {
      await using rebuilt = openOnDisk(databases, rebuiltName, cacheBytes);
      const salvageInto = this.conversion!.isDone ? salvage : salvageUnconverted;
      return await salvageInto(damaged, rebuilt, this.#stopped.signal);
    } catch (error) {
      databases.remove!(rebuiltName); // The disk may be full.
      throw error;
    }
  }
}
