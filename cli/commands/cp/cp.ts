/** `mycnet cp`: copies a file or folder to or from a node, through a node's admin endpoint. */
import { resolve } from "node:path";
import { MycnetError, statedReason } from "../../../core/mod.ts";
import { AdminClient, adminOptions } from "../../admin_client.ts";
import { type Command, defineCommand } from "../../command.ts";
import { exitCodes, printable } from "../../output.ts";
import type { CopiedTree, CopyContext, CopyResult } from "./copying.ts";
import { download, downloadTree, statOf } from "./download.ts";
import { type Copy, parseCopy } from "./paths.ts";
import { formatCopy, ProgressLine, reportTree } from "./progress.ts";
import { uploadFile, uploadStream } from "./upload.ts";
import { uploadTree } from "./upload_tree.ts";

const options = {
  ...adminOptions,
  recursive: {
    type: "boolean",
    short: "r",
    description: "Copy folders recursively.",
  },
  preserve: {
    type: "boolean",
    short: "p",
    description: "Keep the modification times of files.",
  },
  retries: {
    type: "string",
    value: "N",
    description: "Consecutive attempts without progress before a file fails. Default: 8.",
  },
} as const;

const defaultRetries = 8;

function retriesOf(text: string | undefined): number {
  if (text === undefined) return defaultRetries;
  if (/^\d{1,4}$/.test(text)) return Number(text);
  throw new MycnetError("usage", `--retries ${JSON.stringify(text)}: expected a number up to 9999`);
}

async function run(
  copying: CopyContext & { readonly progress: ProgressLine },
  copy: Copy,
  stdin: () => ReadableStream<Uint8Array>,
  recursive: boolean,
): Promise<CopyResult | CopiedTree> {
  if (copy.kind === "download") {
    const { from, to, keep } = copy;
    if (recursive) {
      const { kind, mode } = await statOf(copying, from);
      if (kind === "folder") return await downloadTree(copying, from, resolve(to), keep, mode);
    }
    return await download(copying, from, to);
  }
  const { from, to, keep } = copy;
  if (from === undefined) return await uploadStream(copying, stdin(), to);
  // Without --recursive, `uploadFile` rejects a folder.
  if (recursive && (await Deno.stat(from).catch(() => undefined))?.isDirectory) {
    return await uploadTree(copying, from, to, keep);
  }
  try {
    return await uploadFile(copying, from, to);
  } catch (error) {
    if (statedReason(error) !== "is_folder" || keep === undefined) throw error;
    return await uploadFile(copying, from, { ...to, path: `${to.path}/${keep}` });
  }
}

export const cp: Command = defineCommand({
  summary: "Copy files and folders to or from a node.",
  usage: [
    "cp <file> <node>:<path> [options]",
    "cp - <node>:<path> [options]",
    "cp <node>:<path> <file> [options]",
    "cp -r <folder> <node>:<path> [options]",
    "cp -r <node>:<path> <folder> [options]",
  ],
  details:
    "A remote path is relative to the folder that the node's `files` plugin shares. An interrupted\n" +
    "copy resumes where it stopped, also when you run the command again. A file appears at its\n" +
    "destination only when it is complete and its SHA-256 matches.\n\n" +
    "A folder copied into an existing folder keeps its name; otherwise it takes the destination's\n" +
    "name. Identical files are skipped, and symbolic links are not followed. If a file fails, the\n" +
    "others are still copied and the exit code is 1.",
  options,
  async run(context) {
    const { io, out, runtime: { host }, positionals, signal } = context;
    const { recursive, preserve } = context.options;
    const copy = parseCopy(positionals, io.cwd, recursive);
    const retries = retriesOf(context.options.retries);
    const client = await AdminClient.open(context);
    const startMs = host.now();
    let copied: CopyResult | CopiedTree;
    {
      using progress = new ProgressLine(io, host, !out.json);
      const copying = { client, host, progress, retries, signal, preserve };
      copied = await run(copying, copy, () => io.stdin, recursive);
    }
    const seconds = (host.now() - startMs) / 1000;
    if ("files" in copied) return reportTree(out, positionals, copied, seconds);
    if (out.json) {
      out.value({ from: positionals[0], to: positionals[1], ...copied, seconds });
      return exitCodes.ok;
    }
    out.line(
      printable(`${positionals[0]} to ${positionals[1]}: `) +
        formatCopy(copied.bytes, copied.resumedAt, seconds),
    );
    return exitCodes.ok;
  },
});
