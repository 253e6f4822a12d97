/** Reads the backup that the user has named. */
import { resolve } from "node:path";
import { MycnetError, textOf } from "../../../core/mod.ts";
import { downloadObject } from "../../../plugins/shared/backup/s3/download.ts";
import { isS3Url, parseS3Url } from "../../../plugins/shared/backup/s3/location.ts";
import type { adminOptions } from "../../admin_client.ts";
import type { CommandContext } from "../../command.ts";
import { sizeOfFile } from "../../sized_body.ts";
import { namesObject, openS3 } from "./bucket.ts";
import { findBackups } from "./list.ts";

type Context = CommandContext<typeof adminOptions>;

/** Reads a file, an object in S3, or standard input for `-`. */
export function chunksOf(context: Context, file: string): AsyncGenerator<Uint8Array> {
  return isS3Url(file) ? objectChunks(context, file) : fileChunks(context, file);
}

/** Returns the size of a backup that is a local file. */
export async function sizeOf({ io }: Context, file: string): Promise<number | undefined> {
  return file === "-" || isS3Url(file) ? undefined : await sizeOfFile(resolve(io.cwd, file));
}

/** Returns the URL of the newest backup, if `file` is a prefix in S3 that has one. */
export async function newestInPrefix(context: Context, file: string): Promise<string | undefined> {
  if (!isS3Url(file) || namesObject(file)) return undefined;
  return (await findBackups(context, file)).at(-1)?.file;
}

async function* objectChunks(context: Context, url: string): AsyncGenerator<Uint8Array> {
  const newest = await newestInPrefix(context, url);
  // The newest may be from after the mistake, or from the empty cluster that is to be restored.
  if (newest !== undefined) {
    throw new MycnetError("usage", `${url} is a prefix: name one backup, such as ${newest}`, {
      remedy: `That is the newest. \`mycnet backup list ${url}\` shows all of them.`,
    });
  }
  const location = parseS3Url(url);
  if (location.key === "" || location.key.endsWith("/")) {
    throw new MycnetError("not_found", `there are no backups in ${url}`);
  }
  yield* downloadObject(await openS3(context), location, context.signal);
}

/** Reads a file, or standard input for `-`. */
export async function* fileChunks(
  { io, signal }: Context,
  file: string,
): AsyncGenerator<Uint8Array> {
  try {
    const source = file === "-" ? io.stdin : (await Deno.open(resolve(io.cwd, file))).readable;
    yield* source.pipeThrough(new TransformStream(), { signal });
  } catch (cause) {
    signal.throwIfAborted();
    const remedy = "Check the path, and that you may read the file.";
    throw new MycnetError("not_found", `cannot read ${file}: ${textOf(cause)}`, { cause, remedy });
  }
}
