/** `mycnet memory save` and `load`. */
import prettyBytes from "pretty-bytes";
import { MycnetError, textOf } from "../../../core/mod.ts";
import { readParts } from "../../../plugins/shared/backup/file.ts";
import { regionFile } from "../../../plugins/shared/backup/region_file.ts";
import type { AdminClient, adminOptions } from "../../admin_client.ts";
import type { CommandContext } from "../../command.ts";
import { printable } from "../../output.ts";
import { bodyOf } from "../../sized_body.ts";
import { progressBar } from "../backup/display.ts";
import { fileChunks, sizeOf } from "../backup/source.ts";
import { writeLocal } from "../backup/target.ts";
import { stalledMs, uploadMs } from "../backup/transfer.ts";

type Context = CommandContext<typeof adminOptions>;

/** Downloads a region. An existing file is replaced only by a whole one. */
export async function saveRegion(
  context: Context,
  client: AdminClient,
  name: string,
  file: string,
): Promise<void> {
  const { io, out } = context;
  if (file === "-" && out.json) {
    throw new MycnetError("usage", "memory save -: cannot go with --json");
  }
  let bytes = 0;
  async function* parts(): AsyncGenerator<Uint8Array> {
    using bar = progressBar(context, "Starting to save…", "bytes");
    const { body, headers } = await client.request("GET /api/v1/memory/save", {
      query: { name },
      limitMs: stalledMs,
    });
    const chunks = client.chunksOf(body!, stalledMs / 1000);
    try {
      for await (const part of readParts(chunks, "the node's response", regionFile)) {
        yield part.bytes;
        bytes += part.sessions;
        bar.onProgress(bytes, Number(headers.get("mycnet-region-bytes")));
      }
    } catch (cause) {
      if (cause instanceof MycnetError || context.signal.aborted) throw cause;
      const message = `the node at ${client.address} did not finish the save: ${textOf(cause)}`;
      throw new MycnetError("node_unreachable", message, { cause, remedy: "Save it again." });
    }
  }
  await writeLocal(io, file, parts(), regionFile);
  if (out.json) out.value({ name, file, bytes });
  else out.note(printable(`Saved "${name}" (${prettyBytes(bytes)}) to ${file}.`));
}

/** Uploads a saved region, and waits until it has a backup. */
export async function loadRegion(
  context: Context,
  client: AdminClient,
  query: { readonly name: string; readonly overwrite: boolean },
  file: string,
): Promise<void> {
  const { out } = context;
  const size = await sizeOf(context, file);
  let unreadable: unknown;
  async function* parts(): AsyncGenerator<Uint8Array> {
    using bar = progressBar(context, "Loading…", "bytes");
    let done = 0;
    try {
      for await (const { bytes } of readParts(fileChunks(context, file), file, regionFile)) {
        yield bytes;
        done += bytes.length;
        if (size !== undefined) bar.onProgress(done, size);
      }
    } catch (error) {
      unreadable = error;
      throw error;
    }
  }
  const saved = await client.call("POST /api/v1/memory/load", {
    query,
    rawBody: bodyOf(ReadableStream.from(parts()), size),
    headers: { "content-type": "application/octet-stream" },
    limitMs: uploadMs,
  }).catch((error) => Promise.reject(unreadable ?? error));
  if (out.json) return out.value(saved);
  const origin = `"${saved.name}" as of ${new Date(saved.savedAt).toISOString()}`;
  out.note(printable(`Loaded ${origin} into "${query.name}" (${prettyBytes(saved.bytes)}).`));
}
