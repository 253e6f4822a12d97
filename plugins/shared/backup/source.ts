/** Opens the backup that a check is given. */
import {
  type BackupBytes,
  type BackupSource,
  type Host,
  invalidOption,
  MycnetError,
  readEnvIfGranted,
  textOf,
} from "../../../core/mod.ts";
import { S3Client } from "./s3/client.ts";
import { s3Config } from "./s3/config.ts";
import { downloadObject } from "./s3/download.ts";
import { isS3Url, parseS3Url } from "./s3/location.ts";
import type { Block } from "./blocks.ts";
import { readBlocks } from "./file.ts";

/** A backup that can be read several times. */
export interface BackupFile {
  /** Names it in errors. */
  readonly name: string;
  open(): BackupBytes | Promise<BackupBytes>;
}

/** @throws `invalid_argument`. */
export function backupFileOf(host: Host, caller: string, source: BackupSource): BackupFile {
  if (typeof source === "function") return { name: "the backup", open: source };
  if (typeof source !== "string") {
    throw invalidOption(
      caller,
      "the backup must be a path, an s3:// URL, or a function that returns its bytes",
    );
  }
  return {
    name: source,
    open: () => isS3Url(source) ? readObject(host, source) : readFile(source),
  };
}

/** Returns a function that reads a file from its start. It throws `conflict` if that was replaced. */
export function blockReader(
  host: Pick<Host, "randomBytes">,
  file: BackupFile,
): () => AsyncGenerator<Block> {
  let fileId: string | undefined;
  return async function* () {
    for await (const { block, id } of readBlocks(await file.open(), file.name, host)) {
      fileId ??= id;
      if (id !== fileId) throw replacedError(file.name);
      yield block;
    }
  };
}

async function* readObject(host: Host, url: string): AsyncGenerator<Uint8Array> {
  const config = s3Config.parse({});
  const client = await S3Client.open({ host, config, baseDir: ".", env: readEnvIfGranted });
  yield* downloadObject(client, parseS3Url(url), new AbortController().signal);
}

async function* readFile(path: string): AsyncGenerator<Uint8Array> {
  try {
    yield* (await Deno.open(path)).readable;
  } catch (cause) {
    const remedy = "Check the path, and that you may read the file.";
    throw new MycnetError("not_found", `cannot read ${path}: ${textOf(cause)}`, { cause, remedy });
  }
}

function replacedError(name: string): MycnetError {
  return new MycnetError("conflict", `${name} was replaced while it was being read`, {
    remedy: "Check a file that does not change. A function must return the same backup each time.",
  });
}
