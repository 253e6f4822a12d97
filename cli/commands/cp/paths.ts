/**
 * Parses the source and destination of a copy: a local path, standard input or a path on a node.
 */
import { basename, join, resolve, sep } from "node:path";
import { MycnetError } from "../../../core/mod.ts";
import { isNodeId } from "@mycnet/protocols/identity";

/** A file or folder of a node. */
export interface RemotePath {
  readonly node: string;
  /** Relative to the node's shared folder; empty for that folder itself. */
  readonly path: string;
}

/** A parsed source and destination. */
export type Copy = UploadRequest | DownloadRequest;

/** A copy to a node. */
export interface UploadRequest {
  readonly kind: "upload";
  /** undefined: standard input. */
  readonly from: string | undefined;
  readonly to: RemotePath;
  /** A folder's name inside an existing destination; undefined copies only its contents. */
  readonly keep: string | undefined;
}

/** A copy from a node. */
export interface DownloadRequest {
  readonly kind: "download";
  readonly from: RemotePath;
  /** An absolute path. It ends with a separator if the user wrote it as a folder. */
  readonly to: string;
  /** As for an upload. */
  readonly keep: string | undefined;
}

/** Parses `<node>:<path>`. Returns undefined for a local path. */
function parseRemote(text: string): RemotePath | undefined {
  const at = text.indexOf(":");
  if (at < 1 || !isNodeId(text.slice(0, at))) return undefined;
  if (Deno.build.os === "windows" && at === 1) return undefined; // C:\...
  return { node: text.slice(0, at), path: text.slice(at + 1) };
}

/** Returns the last segment of a path, or undefined for `.`, `..` and the root. */
function lastName(path: string): string | undefined {
  const name = basename(path);
  return name === "" || name === "." || name === ".." ? undefined : name;
}

/**
 * Parses the source and destination arguments.
 * @param recursive whether they may be folders.
 * @throws `usage`.
 */
export function parseCopy(positionals: readonly string[], cwd: string, recursive: boolean): Copy {
  const [from, to] = positionals;
  const [there, here] = [parseRemote(from), parseRemote(to)];
  if (there !== undefined && here !== undefined) {
    throw new MycnetError("usage", "cannot copy from node to node: copy to this machine first");
  }
  if (here !== undefined) {
    if (from === "-" && (here.path === "" || here.path.endsWith("/"))) {
      throw new MycnetError(
        "usage",
        "standard input has no file name: give the full <node>:<path>",
      );
    }
    const keep = lastName(from);
    const isInto = here.path === "" || here.path.endsWith("/");
    const path = recursive && keep === undefined
      ? here.path.replace(/\/+$/, "")
      : isInto
      ? here.path + basename(from)
      : here.path;
    return {
      kind: "upload",
      from: from === "-" ? undefined : resolve(cwd, from),
      to: { node: here.node, path },
      keep: isInto || from === "-" ? undefined : keep,
    };
  }
  if (there !== undefined) {
    if (!recursive && (there.path === "" || there.path.endsWith("/"))) {
      throw new MycnetError("usage", "name a file: mycnet cp <node>:<path> <file>", {
        remedy: "To copy a folder, use mycnet cp -r (--recursive).",
      });
    }
    if (to === "-") {
      throw new MycnetError(
        "usage",
        "cannot download to standard output, because the file is verified first: name a file",
      );
    }
    const path = recursive ? there.path.replace(/(^|\/)\.?\/*$/, "") : there.path;
    return {
      kind: "download",
      from: { node: there.node, path },
      to: /\/\.?$/.test(to) ? join(resolve(cwd, to), sep) : resolve(cwd, to),
      keep: lastName(there.path),
    };
  }
  throw new MycnetError("usage", "the source or the destination must be <node>:<path>");
}
