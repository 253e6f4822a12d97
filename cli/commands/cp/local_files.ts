/** Reads the local files and folders that are copied. */
import { join } from "node:path";
import { codeOf, MycnetError, textOf } from "../../../core/mod.ts";
import { batchLimits } from "../../../plugins/communication/bulk/files/protocol.ts";
import { isPartial } from "../../../plugins/shared/storage/partial_files.ts";
import { lstatIfExists } from "../../../plugins/shared/storage/state_files.ts";
import type { Entry, Page } from "./tree.ts";
import { versionOf } from "./upload_sources.ts";

/** The number of entries in a page of a local listing. */
const pageSize = 512;

/** The error for a folder given without `--recursive`. */
export function isFolderError(place: string): MycnetError {
  return new MycnetError("usage", `${place} is a folder`, {
    remedy: "To copy a folder, use mycnet cp -r (--recursive).",
  });
}

/** Opens a local file for reading. @throws `usage`. */
export async function openLocal(path: string): Promise<Deno.FsFile> {
  try {
    // Stat first: opening a FIFO blocks until it has a writer.
    const { isFile, isDirectory } = await Deno.stat(path);
    if (isFile) return await Deno.open(path);
    if (isDirectory) throw isFolderError(path);
  } catch (error) {
    if (codeOf(error) === "usage") throw error;
    throw new MycnetError("usage", `${path} cannot be read: ${textOf(error)}`);
  }
  throw new MycnetError("usage", `${path} is not a regular file`, {
    remedy: "To copy from a pipe, use standard input: mycnet cp - <node>:<path>.",
  });
}

/**
 * Reads a file for a batch. Returns undefined if it is no small, readable file, or changes meanwhile.
 * It blocks, which costs a fraction of the CPU time and holds up only this command.
 */
export function readSmallFile(
  path: string,
): { readonly content: Uint8Array; readonly info: Deno.FileInfo } | undefined {
  try {
    const info = Deno.statSync(path);
    if (!info.isFile || info.size > batchLimits.fileBytes) return undefined;
    using file = Deno.openSync(path);
    const content = new Uint8Array(info.size);
    const isWhole = (file.readSync(content) ?? 0) === info.size;
    return isWhole && versionOf(file.statSync()) === versionOf(info)
      ? { content, info }
      : undefined;
  } catch {
    return undefined;
  }
}

/** Lists a local folder, in no particular order. */
export async function* localPages(dir: string): AsyncGenerator<Page> {
  let names: string[] = [];
  try {
    for await (const { name } of Deno.readDir(dir)) {
      // Skip the partial files of interrupted copies.
      if (isPartial(name)) continue;
      names.push(name);
      if (names.length < pageSize) continue;
      yield await pageOf(dir, names);
      names = [];
    }
    if (names.length > 0) yield await pageOf(dir, names);
  } catch (error) {
    throw new MycnetError("usage", `${dir} cannot be read: ${textOf(error)}`);
  }
}

async function pageOf(dir: string, names: readonly string[]): Promise<Page> {
  const entries: Entry[] = [];
  const unfit: string[] = [];
  const links: string[] = [];
  let special = 0;
  const infos = await Promise.all(names.map((name) => lstatIfExists(join(dir, name))));
  for (const [at, info] of infos.entries()) {
    if (info === undefined) {
      // Otherwise the entry was deleted after it was listed.
      if (names[at].includes("\ufffd")) unfit.push(names[at]);
    } else if (info.isSymlink) links.push(names[at]);
    else if (!info.isFile && !info.isDirectory) special++;
    else {
      const kind = info.isFile ? "file" : "folder";
      const mode = (info.mode ?? (info.isFile ? 0o644 : 0o755)) & 0o777;
      entries.push({ name: names[at], kind, size: info.size, mode });
    }
  }
  return { entries, unfit, skipped: { links: links.length, special }, links };
}
