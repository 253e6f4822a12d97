/** The folder of scheduled backups. Only files with this cluster's names are ever deleted. */
import { join } from "node:path";
import {
  entriesIn,
  folderMode,
  ignoreNotFound,
  privateMode,
  syncFolder,
  writeFileAtomic,
} from "../shared/state_files.ts";

/** Where a backup goes. */
export interface FolderTarget {
  readonly folder: string;
  readonly cluster: string;
  /** The number of files to keep, including the new one. */
  readonly keep: number;
  /** The wall-clock time, for the file's name. */
  readonly time: number;
  /** Older files stay: they are those of a lost cluster that this one, still empty, may replace. */
  readonly scheduledAt: number;
}

const suffix = "partial";

/** Writes a backup, and only then deletes the oldest ones. Returns its path. */
export async function saveBackup(
  { folder, cluster, keep, time, scheduledAt }: FolderTarget,
  parts: AsyncIterable<Uint8Array>,
): Promise<string> {
  const prefix = `${encodeURIComponent(cluster)}-`;
  const [name, oldest] = [time, scheduledAt]
    .map((it) => `${prefix}${new Date(it).toISOString().replace(/[-:]|\.\d+/g, "")}.backup`);
  const ownFiles = async (ending: string) =>
    (await entriesIn(folder)).map((it) => it.name).filter((it) =>
      it.startsWith(prefix) &&
      it.slice(prefix.length).replace(/^\d{8}T\d{6}Z/, "*") === `*${ending}`
    ).sort();
  const remove = (it: string) => Deno.remove(join(folder, it)).catch(ignoreNotFound);
  await Deno.mkdir(folder, { recursive: true, mode: folderMode });
  for (const leftover of await ownFiles(`.backup.${suffix}.tmp`)) await remove(leftover);
  await writeFileAtomic(join(folder, name), ReadableStream.from(parts), privateMode, suffix);
  await syncFolder(folder);
  // The new file stays even if a wrong clock has given others a later name.
  const others = (await ownFiles(".backup")).filter((it) => it !== name && it >= oldest);
  for (const old of others.reverse().slice(keep - 1)) await remove(old);
  return join(folder, name);
}
