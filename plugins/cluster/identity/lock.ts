/**
 * Ensures that only one process runs a node.
 *
 * Two processes with one id and one folder would keep displacing each other in the cluster, and
 * overwrite each other's files. The first process therefore locks a file in the node's folder, and
 * the second does not start. The lock is an flock, so it ends with its process and needs no
 * cleanup. Node.js has no flock and locks through SQLite, so Deno takes that lock too. The file remains, and names the last holder. Copies of a folder have separate locks; the
 * peers plugin detects those duplicates (plugins/cluster/peers/table.ts).
 */
import { dirname } from "node:path";
import { type Host, isDeno, MycnetError, textOf } from "../../../core/mod.ts";
import { tryLockWithSqlite } from "../../shared/storage/sqlite_lock.ts";
import { privateMode } from "../../shared/storage/state_files.ts";

/**
 * Locks a node until disposed of. If the folder does not support locks, logs that and locks
 * nothing.
 * @throws {MycnetError} `node_running` if another process holds the lock.
 */
export async function lockNode(path: string, id: string, host: Host): Promise<Disposable> {
  using held = new DisposableStack();
  let file: Deno.FsFile;
  let locked: boolean;
  try {
    file = held.use(await openLock(path));
    locked = await file.tryLock(true);
  } catch (error) {
    // Without a folder there is nothing that two processes could share.
    if (!(error instanceof Deno.errors.NotFound)) {
      host.log.warn(
        "Failed to lock the node's folder; a second process could start with the same id",
        { path, error: textOf(error) },
      );
    }
    return { [Symbol.dispose]: () => {} };
  }
  if (locked && isDeno) {
    // On a read-only or full disk, the flock alone must do.
    const shared = await tryLockWithSqlite(path).catch(() => null);
    held.use(shared);
    locked = shared !== undefined;
  }
  if (locked) {
    await sign(file);
    return held.move();
  }
  const holder = await readHolder(file);
  throw new MycnetError(
    "node_running",
    `node "${id}" is already running: ${holder} holds the lock ${path}`,
  );
}

/** Opens the lock file. On a read-only disk, falls back to the existing file or to the folder. */
async function openLock(path: string): Promise<Deno.FsFile> {
  try {
    return await Deno.open(path, { read: true, write: true, create: true, mode: privateMode });
  } catch (error) {
    for (const instead of [path, dirname(path)]) {
      try {
        return await Deno.open(instead);
      } catch {
        // The first error is more informative.
      }
    }
    throw error;
  }
}

/** Writes this process's id into the lock file, for the error message of a second process. */
async function sign(file: Deno.FsFile): Promise<void> {
  try {
    await file.truncate();
    await file.write(new TextEncoder().encode(`${Deno.pid}\n`));
  } catch {
    // The lock works without the id.
  }
}

/** Describes the process that holds a lock, if its file can be read. */
async function readHolder(file: Deno.FsFile): Promise<string> {
  try {
    const bytes = new Uint8Array(16);
    const length = await file.read(bytes) ?? 0;
    const pid = /^\d+/.exec(new TextDecoder().decode(bytes.subarray(0, length)))?.[0];
    if (pid !== undefined) return `process ${pid}`;
  } catch {
    // Some systems do not let other processes read a locked file.
  }
  return "another process";
}
