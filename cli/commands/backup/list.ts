/** Finds the backups in a folder or under a prefix, for `mycnet backup list`. */
import prettyBytes from "pretty-bytes";
import { join, resolve } from "node:path";
import { MycnetError, textOf } from "../../../core/mod.ts";
import { backupExtension, timeInName } from "../../../plugins/shared/backup/names.ts";
import { listObjects } from "../../../plugins/shared/backup/s3/listing.ts";
import {
  formatS3Url,
  inPrefix,
  isS3Url,
  parseS3Url,
} from "../../../plugins/shared/backup/s3/location.ts";
import { ignoreNotFound } from "../../../plugins/shared/storage/state_files.ts";
import type { adminOptions } from "../../admin_client.ts";
import type { CommandContext } from "../../command.ts";
import { printable } from "../../output.ts";
import { openS3 } from "./bucket.ts";
import { isBackupOrEmpty } from "../../../plugins/shared/backup/save.ts";

type Context = CommandContext<typeof adminOptions>;

/** A backup in a listing. */
export interface ListedBackup {
  /** Its path or URL, as the other commands take it. */
  readonly file: string;
  /** The time in its name, or else when it was written, in ms since the epoch. */
  readonly time: number;
  readonly bytes: number;
}

/** Returns the backups of a folder or prefix, the oldest first. It does not verify them. */
export async function findBackups(context: Context, place: string): Promise<ListedBackup[]> {
  const found = isS3Url(place) ? inBucket(context, place) : inFolder(context, place);
  const backups = await Array.fromAsync(found);
  return backups.sort((a, b) => a.time - b.time || (a.file < b.file ? -1 : 1));
}

/** Prints the backups of a folder or prefix. */
export async function listBackups(context: Context, place: string): Promise<void> {
  const { out } = context;
  const backups = await findBackups(context, place);
  if (out.json) return out.value({ backups });
  if (backups.length === 0) return out.note(`There are no backups in ${printable(place)}.`);
  out.table(
    ["TIME", "SIZE", "BACKUP"],
    backups.map((it) => [new Date(it.time).toISOString(), prettyBytes(it.bytes), it.file]),
  );
}

async function* inBucket(context: Context, url: string): AsyncGenerator<ListedBackup> {
  const prefix = inPrefix(parseS3Url(url), "");
  for await (const object of listObjects(await openS3(context), prefix, context.signal)) {
    if (!object.key.endsWith(backupExtension)) continue;
    const time = timeInName(object.key) ?? object.modifiedAt;
    yield { file: formatS3Url(object), time, bytes: object.bytes };
  }
}

async function* inFolder({ io }: Context, folder: string): AsyncGenerator<ListedBackup> {
  const entries = await Array.fromAsync(Deno.readDir(resolve(io.cwd, folder))).catch((cause) => {
    const remedy = "Name a folder that you may read, or s3://bucket/prefix.";
    const message = `cannot list ${folder}: ${textOf(cause)}`;
    throw new MycnetError("not_found", message, { cause, remedy });
  });
  for (const { name } of entries) {
    if (name.endsWith(".tmp")) continue; // It is still being written.
    const path = resolve(io.cwd, folder, name);
    const info = await Deno.stat(path).catch(ignoreNotFound);
    if (!info?.isFile || info.size === 0) continue;
    // Only its owner may read a backup, so others must go by its name.
    if (!await isBackupOrEmpty(path).catch(() => name.endsWith(backupExtension))) continue;
    const time = timeInName(name) ?? info.mtime?.getTime() ?? 0;
    yield { file: join(folder, name), time, bytes: info.size };
  }
}
