/** Downloads a backup from a node's admin endpoint, and uploads one to be restored. */
import {
  type BackupOptions,
  MycnetError,
  type RestoreOptions,
  type RestoreReport,
  textOf,
} from "../../../core/mod.ts";
import { readParts } from "../../../plugins/shared/backup/file.ts";
import { type AdminClient, explainMissingRoute } from "../../admin_client.ts";
import { bodyOf } from "../../sized_body.ts";
import type { QueryOf } from "../../../plugins/catalog/admin_api.ts";

/** How long a node may take to start a backup, or to send its next part, in ms. */
export const stalledMs: number = 3 * 60_000;
/** How long an upload may take, in ms. */
export const uploadMs: number = 24 * 3_600_000;

interface DownloadOptions extends BackupOptions {
  /** Called if the file lacks types that no node hosts. */
  readonly onOmitted?: (types: readonly string[]) => void;
  /** Called if the cluster has memory regions, which no backup holds. */
  readonly onRegions?: (names: readonly string[]) => void;
}

/** Yields a new backup in checked parts. It ends without an error only if the file is whole. */
export async function* download(
  client: AdminClient,
  { onProgress, onOmitted, onRegions }: DownloadOptions = {},
): AsyncGenerator<Uint8Array> {
  const { body, headers } = await client.request("GET /api/v1/backup", { limitMs: stalledMs })
    .catch(explainMissingRoute("mycnet backup"));
  const total = Number(headers.get("mycnet-sessions"));
  const omitted = headers.get("mycnet-omitted-types");
  if (omitted !== null) onOmitted?.(omitted.split(","));
  const regions = headers.get("mycnet-omitted-regions");
  if (regions !== null) onRegions?.(regions.split(",").map(decodeURIComponent));
  let done = 0;
  try {
    const chunks = client.chunksOf(body!, stalledMs / 1000);
    for await (const { bytes, sessions } of readParts(chunks, "the node's response")) {
      yield bytes;
      onProgress?.(done += sessions, Math.max(done, total));
    }
  } catch (cause) {
    if (cause instanceof MycnetError) throw cause;
    const message = `the node at ${client.address} did not finish the backup: ${textOf(cause)}`;
    throw new MycnetError("node_unreachable", message, { cause, remedy: "Take the backup again." });
  }
}

/** Uploads a file, and waits until it is restored. @param size that of the file, if it is known. */
export async function upload(
  client: AdminClient,
  file: AsyncIterable<Uint8Array>,
  options: RestoreOptions = {},
  size?: number,
): Promise<RestoreReport> {
  const { types, key, overwrite = false, paused = false, dryRun, onProgress, signal } = options;
  const query: QueryOf<"POST /api/v1/backup/restore"> = {
    overwrite,
    paused,
    dryRun,
    key,
    types: types?.join(","),
    lost: options.lost,
    lostNodes: options.lostNodes?.join(",") || undefined,
    stores: options.stores,
  };
  // A node that refuses an upload may close the connection before its reason can be read.
  await client.call("GET /api/v1/backup/restore", { query })
    .catch(explainMissingRoute("mycnet restore"));
  let unreadable: unknown;
  async function* checked() {
    try {
      for await (const { bytes } of readParts(file, "the file")) yield bytes;
    } catch (error) {
      throw unreadable = error;
    }
  }
  const items = await client.follow("POST /api/v1/backup/restore", {
    query,
    rawBody: bodyOf(ReadableStream.from(checked()), size),
    headers: { "content-type": "application/octet-stream" },
    limitMs: uploadMs,
  }).catch((error) => Promise.reject(unreadable ?? error));
  for await (const item of items) {
    if ("restored" in item) return item.restored;
    onProgress?.(item.done, item.total);
  }
  throw new MycnetError("cancelled", "the restore was interrupted", {
    cause: signal?.reason,
    remedy: dryRun
      ? "Nothing was changed."
      : "Run it again, or restore another file with --overwrite. Until then, the data that it restores may not be served.",
  });
}
