/** Uploads small files in two requests: their hashes, and then the contents that the node lacks. */
import { hash } from "node:crypto";
import { join } from "node:path";
import { defined, encode } from "@mycnet/protocols/codec";
import type { Question } from "../../../plugins/communication/bulk/files/protocol.ts";
import type { CopyContext, CopyResult } from "./copying.ts";
import { readSmallFile } from "./local_files.ts";
import type { RemotePath } from "./paths.ts";
import { joinRelative } from "./tree.ts";
import { transferIdOf, wholeFileTimeoutMs } from "./upload.ts";
import { attributesOf } from "./upload_sources.ts";

type OfferedFile = Question<"store">["files"][number];

/** Implements `Tree.copyBatch` for the folder `from`. */
export async function uploadBatch(
  copying: CopyContext,
  from: string,
  to: RemotePath,
  names: readonly string[],
): Promise<Map<string, CopyResult>> {
  const copied = new Map<string, CopyResult>();
  /** Returns the files whose content the node needs. */
  const store = async (files: OfferedFile[], withContent: boolean): Promise<OfferedFile[]> => {
    if (files.length === 0) return [];
    const sent = files.map((it) => defined(withContent ? it : { ...it, content: undefined }));
    const { outcomes } = await copying.client.call("POST /api/v1/files/:node?op=store", {
      params: { node: to.node },
      query: { path: to.path },
      rawBody: encode(sent),
      headers: { "content-type": "application/msgpack" },
      limitMs: wholeFileTimeoutMs,
    });
    for (const [at, { name, bytes, sha256 }] of files.entries()) {
      const result = { bytes, sha256, resumedAt: 0, attempts: 1 };
      if (outcomes[at] === "stored") copied.set(name, result);
      if (outcomes[at] === "unchanged") copied.set(name, { ...result, isUnchanged: true });
    }
    return files.filter((_, at) => outcomes[at] === "needed");
  };
  const files = names.flatMap((name) => offerOf(copying, from, to, name) ?? []);
  const needed = await store(files, false);
  await store(needed, true);
  return copied;
}

function offerOf(
  { preserve }: CopyContext,
  folder: string,
  to: RemotePath,
  name: string,
): OfferedFile | undefined {
  const from = join(folder, name);
  const file = readSmallFile(from);
  if (file === undefined) return undefined;
  const { content, info } = file;
  const { mode, modifiedAt } = attributesOf(info);
  return {
    name,
    transfer: transferIdOf(from, info, { node: to.node, path: joinRelative(to.path, name) }),
    bytes: content.length,
    sha256: hash("sha256", content, "hex"),
    mode,
    modifiedAt: preserve ? modifiedAt : undefined,
    content,
  };
}
