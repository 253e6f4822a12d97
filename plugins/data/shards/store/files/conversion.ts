/** Converts the shards of a database to LSM trees while they serve, once the upgrade is finalized. */
import {
  backgroundSlackMs,
  backOff,
  errorFields,
  type Host,
  textOf,
  withoutCallContext,
} from "../../../../../core/mod.ts";
import {
  type Disk,
  diskRefusal,
  megabytes,
  spareBytes,
} from "../../../../shared/storage/disk_reserve.ts";
import { treesFormat } from "../../../../shared/storage/formats.ts";
import type { ShardDatabase } from "../database/database.ts";
import { encryptAll } from "./encryption.ts";
import { StoredRows } from "../stored/stored_rows.ts";

/** How often an idle host looks whether the upgrade has been finalized, in ms. */
const checkEveryMs = 5000;
/** The pause after each step, in ms. */
const pauseMs = 10;
/** The shortest time between two lines of progress, in ms. */
const progressEveryMs = 10_000;
/** What a tree takes for each row, besides its key and value. */
const rowOverheadBytes = 32;
/** Allows for the unused ends of pages. */
const pageOverhead = 1.25;
const retries = { initial: 1000, cap: 60_000, least: 0.5 } as const;

/** The dependencies of {@linkcode Conversion}. */
export interface ConversionDependencies {
  readonly host: Host;
  readonly databases?: Disk;
  /** Returns the cluster's format. */
  readonly format: () => number;
  /** Called after each shard, whose old rows have left free space. */
  readonly converted: () => void;
}

/** The conversion of one database. */
export class Conversion implements AsyncDisposable {
  /** Why the latest attempt has failed. */
  problem: string | undefined;
  /** The shards that the running conversion has not finished. */
  shardsLeft = 0;
  readonly #database: ShardDatabase;
  readonly #host: Host;
  readonly #disk: Disk | undefined;
  readonly #format: () => number;
  readonly #converted: () => void;
  readonly #stopped = new AbortController();
  #timer: Disposable | undefined;
  #running: Promise<void> | undefined;

  constructor(
    database: ShardDatabase,
    { host, databases, format, converted }: ConversionDependencies,
  ) {
    this.#database = database;
    this.#host = host;
    this.#disk = databases;
    this.#format = format;
    this.#converted = converted;
    this.startIfDue();
  }

  /** Starts the conversion if the format allows it. It is cheap enough to call for each change. */
  startIfDue(): void {
    if (this.#running !== undefined || this.#stopped.signal.aborted) return;
    if (this.#database.hasTrees || this.#format() >= treesFormat) {
      this.#timer?.[Symbol.dispose]();
      this.#running = withoutCallContext(() => this.#run());
      return;
    }
    const check = (): void => {
      this.#timer = undefined;
      this.startIfDue();
    };
    this.#timer ??= withoutCallContext(() =>
      this.#host.after(checkEveryMs, check, backgroundSlackMs)
    );
  }

  async [Symbol.asyncDispose](): Promise<void> {
    this.#stopped.abort();
    this.#timer?.[Symbol.dispose]();
    await this.#running;
  }

  async #run(): Promise<void> {
    const signal = AbortSignal.any([this.#stopped.signal, this.#database.damage]);
    for (let failures = 1; !signal.aborted; failures++) {
      try {
        await this.#convertAll(signal);
        this.problem = undefined;
        return;
      } catch (error) {
        if (signal.aborted) return;
        this.problem = `${this.#database.file.path} is not converted yet: ${textOf(error)}`;
        const fields = { shardsLeft: this.shardsLeft, ...errorFields(error) };
        this.#host.log.warn("Could not convert the session database; retrying.", fields);
        await backOff(this.#host, retries, failures, signal);
      }
    }
  }

  /** The table keeps its rows until the tree has all of them, so a shard needs its size again. */
  async #checkFits(shard: StoredRows, signal: AbortSignal): Promise<void> {
    // Adding up the rows reads them, which a disk with plenty of room is spared.
    if (spareBytes(this.#disk) > 2 * this.#database.liveBytes) return;
    const sum = async (of: "count" | "size"): Promise<number> => {
      let total = 0;
      for await (const part of shard.totals(of, ["", "~"])) {
        total += part;
        await this.#host.sleep(pauseMs, signal);
      }
      return total;
    };
    const rowBytes = await sum("size") + rowOverheadBytes * await sum("count");
    this.#checkRoom(shard, pageOverhead * rowBytes);
  }

  /** @throws `unavailable` if writing so much would use the disk's reserve. */
  #checkRoom({ name }: StoredRows, bytes: number): void {
    const missingBytes = bytes - spareBytes(this.#disk) - this.#database.unusedBytes;
    if (missingBytes <= 0) return;
    throw diskRefusal(`${name.label} waits for ${megabytes(missingBytes)} more free disk space`);
  }

  async #convertAll(signal: AbortSignal): Promise<void> {
    const host = this.#host;
    const database = this.#database;
    await encryptAll(database, host.log); // It needs the file to itself.
    await database.addTrees();
    await Promise.all(StoredRows.openedOf(database).map((it) => it.idle));
    const shards = StoredRows.storedOf(database);
    const left = shards.filter((it) => it.needsConversion);
    // A new cluster's shards may have a checkpoint before its format is known. That is no news.
    const hasData = left.some((it) => it.table.hasRows());
    let nextProgressMs = host.now();
    this.shardsLeft = left.length;
    for (const shard of left) {
      if (hasData && host.now() >= nextProgressMs) {
        nextProgressMs = host.now() + progressEveryMs;
        const fields = { shardsLeft: this.shardsLeft, shards: shards.length };
        host.log.info("Converting the session database.", fields);
      }
      if (shard.tree === undefined && shard.table.hasRows()) await this.#checkFits(shard, signal);
      while (await shard.convertSome(() => this.#checkRoom(shard, 0))) {
        await host.sleep(pauseMs, signal);
      }
      this.shardsLeft--;
      this.#converted();
      this.problem = undefined;
    }
    if (hasData) {
      host.log.info("Converted the session database.", { shards: left.length });
    }
  }
}
