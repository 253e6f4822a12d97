/** Downloads small files in one request. The node leaves out the contents that are here already. */
import { hash } from "node:crypto";
import { join } from "node:path";
import { forEachConcurrently } from "../../../core/mod.ts";
import {
  type Answer,
  batchLimits,
  readAnswer,
} from "../../../plugins/communication/bulk/files/protocol.ts";
import {
  partialPath,
  updateAttributes,
  writeThroughPartial,
} from "../../../plugins/shared/storage/partial_files.ts";
import { type CopyContext, type CopyResult, idOf } from "./copying.ts";
import type { Leftovers } from "./leftovers.ts";
import { readSmallFile } from "./local_files.ts";
import type { RemotePath } from "./paths.ts";
import { joinRelative } from "./tree.ts";
import { wholeFileTimeoutMs } from "./upload.ts";

type LoadedFile = NonNullable<Answer<"load">["files"][number]>;

/** A file to ask for, with the hash of the local file that it would replace. */
interface WantedFile {
  readonly name: string;
  readonly sha256?: string;
}

/** Implements `Tree.copyBatch` for the folder `from`. */
export async function downloadBatch(
  copying: CopyContext,
  from: RemotePath,
  to: string,
  names: readonly string[],
  leftovers: Leftovers,
): Promise<Map<string, CopyResult>> {
  const wanted = names.flatMap((name) => wantedFile(to, name) ?? []);
  const response = await copying.client.request("POST /api/v1/files/:node?op=load", {
    params: { node: from.node },
    query: { path: from.path },
    body: { files: wanted },
    limitMs: wholeFileTimeoutMs,
  });
  const { files } = readAnswer("load", await response.bytes());
  const copied = new Map<string, CopyResult>();
  const save = async ({ name, sha256: localSha256 }: WantedFile, file: LoadedFile) => {
    const { content, sha256, mode, size } = file;
    const place = join(to, name);
    const partial = partialPath(
      place,
      idOf(from.node, joinRelative(from.path, name), file.version),
    );
    const modifiedAt = copying.preserve ? file.modifiedAt : undefined;
    const result = { bytes: size, sha256, resumedAt: 0, attempts: 1 };
    await leftovers.removeOthers(partial);
    if (sha256 === localSha256) {
      await leftovers.remove(partial);
      await updateAttributes(place, { mode, modifiedAt });
      copied.set(name, { ...result, isUnchanged: true });
    } else if (content !== undefined && hash("sha256", content, "hex") === sha256) {
      await writeThroughPartial(partial, place, { content, mode, modifiedAt });
      copied.set(name, result);
    }
  };
  await forEachConcurrently(wanted.entries(), batchLimits.concurrency, async ([at, it]) => {
    const file = files[at];
    // The download of that file alone reports the error.
    if (file && !copying.signal.aborted) await save(it, file).catch(() => {});
  });
  return copied;
}

/** Returns undefined if something other than a regular file is in the file's place. */
function wantedFile(folder: string, name: string): WantedFile | undefined {
  const place = join(folder, name);
  try {
    if (!Deno.lstatSync(place).isFile) return undefined;
  } catch {
    return { name };
  }
  const local = readSmallFile(place);
  return local === undefined ? { name } : { name, sha256: hash("sha256", local.content, "hex") };
}
