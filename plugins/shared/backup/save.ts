/** Writes a backup or a saved region to the file that the user has named. */
import { dirname } from "node:path";
import { MycnetError } from "../../../core/mod.ts";
import { backupFile, type FileType } from "./file.ts";
import { privateMode, syncFolder, writeFileAtomic } from "../storage/state_files.ts";

/**
 * Replaces the file once all parts are written.
 * @param suffix makes the temporary name unique.
 * @throws `usage` unless the file is new or of that type.
 */
export async function saveFile(
  path: string,
  parts: AsyncIterable<Uint8Array>,
  suffix: string,
  type: FileType = backupFile,
): Promise<void> {
  const existing = await Deno.stat(path).catch(() => undefined);
  if (existing?.isFile === false) {
    const message = `${path} is a folder or a device: name a file, or - for standard output`;
    throw new MycnetError("usage", message);
  }
  if (existing && !await isBackupOrEmpty(path, type)) {
    throw new MycnetError("usage", `${path} exists and is not a ${type.noun}: name another file`);
  }
  const target = existing === undefined ? path : await Deno.realPath(path);
  const folder = dirname(target);
  try {
    await writeFileAtomic(target, ReadableStream.from(parts), privateMode, suffix);
  } catch (cause) {
    if (!(cause instanceof Deno.errors.NotFound)) throw cause;
    throw new MycnetError("usage", `the folder ${folder} does not exist: create it`, { cause });
  }
  await syncFolder(folder);
}

/** True if the file starts as that type does. */
export async function isBackupOrEmpty(
  path: string,
  { magic }: FileType = backupFile,
): Promise<boolean> {
  using file = await Deno.open(path);
  const start = new Uint8Array(magic.length);
  return start.subarray(0, await file.read(start) ?? 0).every((byte, at) => byte === magic[at]);
}
