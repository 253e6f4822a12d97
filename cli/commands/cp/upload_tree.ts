/**
 * Uploads a folder.
 *
 * If the destination folder exists, the source is copied into it under its own name. Otherwise the
 * copy becomes the destination. The node is told which transfer created the folder and when that
 * transfer is complete, so that a rerun resumes and does not mistake it for a folder that existed
 * before.
 */
import { join } from "node:path";
import { type CopiedTree, type CopyContext, idOf, retryRequest } from "./copying.ts";
import { localPages } from "./local_files.ts";
import type { RemotePath } from "./paths.ts";
import { copyTree, joinRelative, type TreeProgress } from "./tree.ts";
import { uploadFile } from "./upload.ts";
import { uploadBatch } from "./upload_batch.ts";

/**
 * Uploads a folder.
 * @param keep its name inside an existing destination; undefined copies only its contents.
 */
export async function uploadTree(
  copying: CopyContext & { readonly progress: TreeProgress },
  from: string,
  to: RemotePath,
  keep: string | undefined,
): Promise<CopiedTree> {
  const { client } = copying;
  const { ino, mode } = await Deno.stat(from);
  const make = async ({ node, path }: RemotePath, mode: number | null, transfer?: string) => {
    const bits = mode === null ? {} : { mode: mode & 0o777 };
    const { made } = await client.call("POST /api/v1/files/:node?op=make", {
      params: { node },
      query: { path, transfer },
      body: bits,
    });
    return made;
  };
  const transfer = keep === undefined ? undefined : idOf("folder", from, ino, to.node, to.path);
  let root = to;
  if (to.path !== "") {
    const made = await retryRequest(copying, () => make(to, mode, transfer));
    if (keep !== undefined && !made) {
      root = { node: to.node, path: joinRelative(to.path, keep) };
      await retryRequest(copying, () => make(root, mode));
    }
  }
  const place = (path: string): RemotePath => ({
    node: to.node,
    path: joinRelative(root.path, path),
  });
  const copied = await copyTree(copying, {
    pages: (folder) => localPages(join(from, folder)),
    make: async (folder, mode) => void await retryRequest(copying, () => make(place(folder), mode)),
    copy: (copying, file) => uploadFile(copying, join(from, file), place(file)),
    copyBatch: (copying, files) => uploadBatch(copying, from, root, files),
    // Any response will do, including the error for the shared folder's empty path.
    probe: () => make(root, null),
  });
  if (transfer !== undefined && root === to && copied.failed === 0 && copied.ended === undefined) {
    await retryRequest(
      copying,
      () =>
        client.call("POST /api/v1/files/:node?op=finish", {
          params: { node: to.node },
          query: { path: to.path, transfer },
        }),
    );
  }
  return copied;
}
