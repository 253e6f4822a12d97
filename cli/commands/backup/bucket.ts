/** Backups in S3, as the commands name them: an object ends in `.backup`, and all else is a prefix. */
import { existsSync } from "node:fs";
import { dirname, resolve } from "node:path";
import { formatIssues, MycnetError } from "../../../core/mod.ts";
import { magic } from "../../../plugins/shared/backup/file.ts";
import { backupExtension, backupName } from "../../../plugins/shared/backup/names.ts";
import { S3Client } from "../../../plugins/shared/backup/s3/client.ts";
import { keyPaths, s3Config } from "../../../plugins/shared/backup/s3/config.ts";
import { downloadObject } from "../../../plugins/shared/backup/s3/download.ts";
import { refusalOf } from "../../../plugins/shared/backup/s3/errors.ts";
import { formatS3Url, inPrefix, parseS3Url } from "../../../plugins/shared/backup/s3/location.ts";
import { uploadObject } from "../../../plugins/shared/backup/s3/upload.ts";
import type { AdminClient, adminOptions } from "../../admin_client.ts";
import type { CommandContext } from "../../command.ts";
import { configOf } from "../../state_folder.ts";

type Context = CommandContext<typeof adminOptions>;

/** Returns a client with the `s3` settings of the configuration file, if there is one. */
export async function openS3({ io, options, runtime: { host } }: Context): Promise<S3Client> {
  const file = await configOf(io, options.config);
  const parsed = s3Config.safeParse(Object(file?.value).plugins?.["mycnet.backups"]?.s3 ?? {});
  if (!parsed.success) {
    const issues = formatIssues(parsed.error.issues);
    throw new MycnetError("config_invalid", `${file?.path}: mycnet.backups.s3: ${issues}`);
  }
  const config = parsed.data;
  const baseDir = file === undefined ? io.cwd : dirname(file.path);
  // An operator's machine has the project's configuration, but not the nodes' key files.
  const hasKeyFiles = keyPaths(config).some((it) => existsSync(resolve(baseDir, it)));
  if (!hasKeyFiles && io.env("AWS_ACCESS_KEY_ID")) {
    delete config.accessKeyIdPath;
    delete config.secretAccessKeyPath;
    delete config.sessionTokenPath;
  }
  return await S3Client.open({ host, config, baseDir, env: (name) => io.env(name) });
}

/** True if the URL names one backup, and not a prefix. */
export function namesObject(url: string): boolean {
  return parseS3Url(url).key.endsWith(backupExtension);
}

/**
 * Uploads a backup, and returns its URL. In a prefix, it gets the name of a scheduled one.
 * @throws `usage` if it would replace an object that is not a backup.
 */
export async function saveObject(
  context: Context,
  admin: AdminClient,
  url: string,
  parts: AsyncIterable<Uint8Array>,
): Promise<string> {
  const { signal, runtime: { host } } = context;
  const client = await openS3(context);
  let location = parseS3Url(url);
  if (!namesObject(url)) {
    const { cluster } = await admin.call("GET /api/v1/cluster");
    location = inPrefix(location, backupName(cluster, host.wallTime()));
  } else if (!await isBackupOrMissing(downloadObject(client, location, signal))) {
    throw new MycnetError("usage", `${url} exists and is not a backup: name another object`);
  }
  await uploadObject(client, location, parts, signal);
  return formatS3Url(location);
}

/** Reads only the first bytes. An empty object may be replaced too. */
async function isBackupOrMissing(chunks: AsyncIterable<Uint8Array>): Promise<boolean> {
  const start: number[] = [];
  try {
    for await (const chunk of chunks) {
      start.push(...chunk.subarray(0, magic.length - start.length));
      if (start.length === magic.length) break;
    }
  } catch (error) {
    if (refusalOf(error).s3Code !== "NoSuchKey") throw error;
  }
  return start.every((byte, at) => byte === magic[at]);
}
