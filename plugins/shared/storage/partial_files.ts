/** The hidden files in which copies are written, next to their destination, until they are whole. */
import { hash } from "node:crypto";
import { basename, dirname, join } from "node:path";

/** A longer name is replaced by its hash, so that the partial file's name fits into 255 bytes. */
const maxLabelBytes = 180;
/** It ignores case, as some file systems do. */
const partialName = /^\.(.+)\.[0-9a-f]{16,32}\.mycnet-part$/is;

/** Returns the path of a destination's partial file. @param id 16 to 32 hexadecimal digits. */
export function partialPath(destination: string, id: string): string {
  const name = basename(destination);
  const isLong = new TextEncoder().encode(name).length > maxLabelBytes;
  const label = isLong ? hash("sha256", name, "hex") : name;
  return join(dirname(destination), `.${label}.${id}.mycnet-part`);
}

/** True for the name of a partial file. */
export function isPartial(name: string): boolean {
  return partialName.test(name);
}

/** Returns what the partial files of one destination have in common. */
export function destinationKey(partial: string): string {
  return join(dirname(partial), basename(partial).replace(partialName, ".$1."));
}

/** Sets a file's modification time, in ms since 1970, if one is given. */
export async function setModifiedAt(path: string, modifiedAt: number | undefined): Promise<void> {
  if (modifiedAt === undefined) return;
  // Deno takes no time before 1970.
  const time = new Date(Math.max(0, modifiedAt));
  await Deno.utime(path, time, time);
}

/** Gives a file whose content is already right the attributes of its source. */
export async function updateAttributes(
  path: string,
  { mode, modifiedAt }: Omit<WholeFile, "content">,
): Promise<void> {
  const current = (await Deno.stat(path)).mode;
  // Only its owner may change a mode, even to the same one.
  const differs = Deno.build.os !== "windows" && ((current! ^ mode) & 0o777) !== 0;
  if (differs) await Deno.chmod(path, mode & 0o777);
  await setModifiedAt(path, modifiedAt);
}

/** A file that fits into memory. */
export interface WholeFile {
  readonly content: Uint8Array;
  /** Permission bits. */
  readonly mode: number;
  /** See {@linkcode setModifiedAt}. */
  readonly modifiedAt: number | undefined;
}

/**
 * Writes and syncs a new partial file, and moves it to its destination. It does not sync the folder.
 * @throws `EEXIST` if the partial file exists. After any other error, that file is removed.
 */
export async function writeThroughPartial(
  partial: string,
  destination: string,
  { content, mode, modifiedAt }: WholeFile,
): Promise<void> {
  const opened = await Deno.open(partial, { write: true, createNew: true, mode: 0o600 });
  try {
    {
      using file = opened;
      for (let rest = content; rest.length > 0;) rest = rest.subarray(await file.write(rest));
      if (Deno.build.os !== "windows") await Deno.chmod(partial, mode & 0o777);
      await setModifiedAt(partial, modifiedAt);
      await file.sync();
    }
    await Deno.rename(partial, destination);
  } catch (error) {
    await Deno.remove(partial).catch(() => {});
    throw error;
  }
}
