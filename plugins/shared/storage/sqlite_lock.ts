/**
 * The file lock that Deno and Node.js share, since Node.js has no flock. It is an exclusive
 * transaction in an empty database, and ends with its process.
 */
import { nodeFs, nodeSqlite } from "../node/builtins.ts";
import { sqliteFaultOf } from "./sqlite_errors.ts";

/** Locks the database beside the file at `path`. Returns undefined if it is locked already. */
export async function tryLockWithSqlite(path: string): Promise<Disposable | undefined> {
  const databasePath = `${path}.shared`;
  // An existing file is not opened, because closing it would drop this process's lock.
  await nodeFs().writeFile(databasePath, "", { flag: "wx", mode: 0o600 }).catch((error) => {
    if (error.code !== "EEXIST") throw error;
  });
  const database = new (nodeSqlite().DatabaseSync)(databasePath);
  try {
    database.exec("PRAGMA journal_mode=MEMORY; BEGIN EXCLUSIVE");
  } catch (error) {
    database.close();
    if (sqliteFaultOf(error) === "locked") return undefined;
    throw error;
  }
  return { [Symbol.dispose]: () => database.close() };
}
