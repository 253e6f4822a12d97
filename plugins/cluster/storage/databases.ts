/**
 * The `databases` plugin: SQLite files in the node's folder, readable only by their owner.
 *
 * The default folder is nodes/<id> in the state folder, and is used only if it exists: this plugin
 * creates no state folder. A second process that opens a locked file gets an error. Errors name the
 * file and affect only the features that need that database, so the node still starts.
 */
import { join, resolve } from "node:path";
import process from "node:process";
import type { DatabaseSync } from "node:sqlite";
import { z } from "zod";
import {
  type BackgroundDatabase,
  boundedInt,
  type Databases,
  databases,
  definePlugin,
  type Logger,
  MycnetError,
  nonEmptyString,
  type OpenedDatabase,
  parseByteSize,
  type Plugin,
  privatePaths,
  type Sealer,
  settings,
  type SqlDatabase,
  stringUpTo,
} from "../../../core/mod.ts";
import type { InspectableDatabases } from "../../shared/storage/database_keys.ts";
import { defaultReserveBytes } from "../../shared/storage/disk_reserve.ts";
import { measureDisk } from "../../shared/storage/disk_size.ts";
import {
  checkFormat,
  type Format,
  formatVersions,
  isFormatTooNew,
} from "../../shared/storage/formats.ts";
import { sealerFor } from "../../shared/storage/sealing.ts";
import {
  folderMode,
  isUsableFolder,
  nodePaths,
  privateMode,
} from "../../shared/storage/state_files.ts";
import { reportDamage, unusable } from "./damage.ts";
import { WorkerDatabase } from "./worker_database.ts";

const config = z.strictObject({
  folder: nonEmptyString().optional().describe(
    "The folder for databases, created if missing. Default: nodes/<id> in the state folder, " +
      "if it exists.",
  ),
  reserve: z.union([stringUpTo(32), boundedInt(0)])
    .refine((it) => bytesOf(it) !== undefined, 'must be a size such as "2Gi", or a number of bytes')
    .optional().describe(
      'The free disk space below which sessions, queues and workflows stop growing, such as "2Gi". ' +
        "0 turns that off. Default: a tenth of the disk, from 64Mi to 512Mi, and at most a third of it.",
    ),
});

function bytesOf(size: string | number | undefined): number | undefined {
  return typeof size === "string" ? parseByteSize(size) : size;
}

/** Provides local SQLite databases. It always runs. */
const plugin: Plugin<Databases> = definePlugin({
  name: "databases",
  summary: "Local SQLite databases for state that must survive a crash.",
  provides: databases,
  needs: { settings },
  config: config.meta({ "x-remote": ["folder", "reserve"] }),
  permissions: ({ folder }) => ({
    sys: ["statfs"],
    ...(folder === undefined ? {} : { read: [folder], write: [folder] }),
  }),
  setup({ config, needs: { settings }, host, contribute, onReconfigure }): Databases {
    const sealer = sealerFor("databases", host);
    const { folder } = config;
    const path = folder === undefined
      ? nodePaths(settings.stateDir, settings.id).dir
      : resolve(settings.baseDir, folder);
    if (folder !== undefined) contribute(privatePaths, path);
    const provided = new FolderDatabases(path, folder !== undefined, sealer, host.log);
    provided.configuredReserveBytes = bytesOf(config.reserve);
    onReconfigure((next) => {
      if (next.folder !== folder) return false;
      provided.configuredReserveBytes = bytesOf(next.reserve);
      return true;
    });
    return provided;
  },
});

export default plugin;

class FolderDatabases implements Databases, InspectableDatabases {
  readonly sealer: Sealer | undefined;
  configuredReserveBytes: number | undefined;
  readonly #folder: string;
  readonly #log: Logger;
  /** The open databases by name. Some are locked against any other connection. */
  readonly #connections = new Map<string, SqlDatabase>();
  #isUsable: boolean;
  /** The size of the disk when it was last measured. */
  #diskBytes: number | undefined;

  constructor(folder: string, isUsable: boolean, sealer: Sealer | undefined, log: Logger) {
    this.#log = log;
    this.#folder = folder;
    this.sealer = sealer;
    this.#isUsable = isUsable;
  }

  /** On a node's first start, the file store creates the folder after this plugin's setup. */
  get unavailable(): string | undefined {
    this.#isUsable ||= isUsableFolder(this.#folder);
    if (this.#isUsable) return undefined;
    return `this node has no disk storage: the folder ${this.#folder} is missing or not writable`;
  }

  exists(name: string): boolean {
    if (this.unavailable !== undefined) return false;
    try {
      return Deno.statSync(join(this.#folder, name)).isFile;
    } catch {
      return false;
    }
  }

  freeBytes(): number | undefined {
    if (this.unavailable !== undefined) return;
    const size = measureDisk(this.#folder);
    if (size !== undefined) this.#diskBytes = size.totalBytes;
    return size?.freeBytes;
  }

  reserveBytes(): number {
    if (this.#diskBytes === undefined) this.freeBytes();
    return this.configuredReserveBytes ?? defaultReserveBytes(this.#diskBytes ?? 0);
  }

  sharesDisk(folder: string): boolean {
    if (this.unavailable !== undefined) return false;
    try {
      return Deno.statSync(folder).dev === Deno.statSync(this.#folder).dev;
    } catch {
      return false;
    }
  }

  open(name: string): OpenedDatabase {
    return this.#open(name, "EXCLUSIVE");
  }

  openInBackground(name: string): BackgroundDatabase {
    return new WorkerDatabase(this.#open(name, "NORMAL"), this);
  }

  inspect<T>(name: string, read: (database: SqlDatabase) => T): T | undefined {
    if (!this.exists(name)) return undefined;
    using opened = this.#connections.has(name) ? undefined : this.#open(name, "NORMAL");
    const database = opened?.database ?? this.#connections.get(name)!;
    const hasTables = database.prepare("SELECT 1 FROM sqlite_schema").get() !== undefined;
    return hasTables ? read(database) : undefined;
  }

  remove(name: string): void {
    const path = join(this.#folder, name);
    for (const part of ["-wal", "-shm", ""]) ifPresent(() => Deno.removeSync(path + part));
  }

  rename(name: string, newName: string): void {
    const [from, to] = [join(this.#folder, name), join(this.#folder, newName)];
    this.remove(newName); // Its write-ahead log must never be beside another database.
    Deno.renameSync(from, to);
    for (const part of ["-wal", "-shm"]) ifPresent(() => Deno.renameSync(from + part, to + part));
    if (Deno.build.os === "windows") return;
    using folder = Deno.openSync(this.#folder);
    folder.syncSync();
  }

  #open(name: string, locking: "EXCLUSIVE" | "NORMAL"): OpenedDatabase {
    if (this.unavailable !== undefined) {
      throw new MycnetError("unavailable", this.unavailable, {
        remedy: "Create the node's folder with `mycnet init`, or set plugins.databases.folder.",
      });
    }
    const path = join(this.#folder, name);
    let database: DatabaseSync | undefined;
    try {
      Deno.mkdirSync(this.#folder, { recursive: true, mode: folderMode });
      if (!makePrivate(path) && Deno.statSync(path).size === 0) {
        this.#log.warn("A database file is empty", {
          path,
          remedy: "If it held data that no other node has, stop the node and restore the file.",
        });
      }
      // Loaded here, since most clients open no database.
      const sqlite = process.getBuiltinModule("node:sqlite");
      database = new sqlite.DatabaseSync(path);
      // Exclusive locking keeps out other connections, and needs no shared-memory file.
      database.exec(`PRAGMA locking_mode=${locking}`);
      if (Object.hasOwn(formatVersions, name)) {
        // Before the first statement that may write.
        const { user_version } = database.prepare("PRAGMA user_version").get()!;
        checkFormat(name as Format, path, user_version);
      }
      if (locking === "NORMAL" && Deno.statSync(path).size === 0) {
        // It lets a background database shrink, and can be set only before the first write.
        database.exec("PRAGMA auto_vacuum=INCREMENTAL");
      }
      database.exec("PRAGMA journal_mode=WAL");
      database.exec("PRAGMA synchronous=FULL");
      // Takes the lock now, and reveals a damaged file.
      database.exec("BEGIN IMMEDIATE; COMMIT");
      reportDamage(database, path);
      const opened = database;
      this.#connections.set(name, opened);
      const close = (): void => {
        if (this.#connections.get(name) === opened) this.#connections.delete(name);
        opened.close();
      };
      return { database, path, [Symbol.dispose]: close };
    } catch (error) {
      database?.close();
      throw isFormatTooNew(error) ? error : unusable(path, error);
    }
  }
}

function ifPresent(change: () => void): void {
  try {
    change();
  } catch (error) {
    if (!(error instanceof Deno.errors.NotFound)) throw error;
  }
}

/**
 * Creates the file with private permissions, which SQLite copies to its other files.
 * @returns false if the file existed.
 */
function makePrivate(path: string): boolean {
  try {
    Deno.openSync(path, { write: true, createNew: true, mode: privateMode }).close();
    return true;
  } catch (error) {
    if (!(error instanceof Deno.errors.AlreadyExists)) throw error;
    return false;
  }
}
