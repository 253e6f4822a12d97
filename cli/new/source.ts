/** Where a new project gets `@mycnet/runtime` from. */
import { existsSync } from "node:fs";
import { dirname, join, relative, resolve } from "node:path";
import { fileURLToPath } from "node:url";
import { jsonOr, MycnetError, readTextSync } from "../../core/mod.ts";
import { ancestors, packageEntry } from "../project.ts";

/** A source of the runtime. Paths are absolute. */
export type Source =
  /** A file that `npm pack` wrote. */
  | { readonly kind: "tarball"; readonly path: string }
  /** A git URL, or the URL of a tarball: npm fetches it. */
  | { readonly kind: "url"; readonly url: string }
  /** A clone of the repository. */
  | { readonly kind: "clone"; readonly path: string }
  /** An installed npm package whose tarball is not at hand. */
  | { readonly kind: "installed"; readonly path: string };

const remedy = "Name a tarball from `npm pack`, a git URL or a clone of mycnet with --from.";

/** Parses `--from`. @throws `usage`. */
export function namedSource(text: string, cwd: string): Source {
  if (/^(git(\+\w+)?|https?|ssh|github|gitlab|bitbucket):|^git@/.test(text)) {
    return { kind: "url", url: text };
  }
  const path = text.startsWith("file:///")
    ? fileURLToPath(text)
    : resolve(cwd, text.replace(/^file:/, ""));
  const source = sourceAt(path);
  if (source !== undefined) return source;
  const problem = existsSync(path)
    ? "is neither a .tgz file nor a clone of mycnet"
    : "does not exist";
  throw new MycnetError("usage", `--from: ${path} ${problem}`, { remedy });
}

/**
 * Where the running copy came from.
 * @param entry the URL of its entry module.
 * @throws `usage` for an executable or a bundle, which cannot tell.
 */
export function ownSource(entry: string): Source {
  const folders = entry.startsWith("file:") && !Deno.build.standalone
    ? ancestors(dirname(fileURLToPath(entry)))
    : [];
  const own = folders.map(sourceAt).find((it) => it !== undefined);
  if (own === undefined) {
    throw new MycnetError(
      "usage",
      "new: cannot tell where this copy of mycnet was installed from",
      {
        remedy,
      },
    );
  }
  return own.kind === "installed" ? installedFrom(own.path) ?? own : own;
}

function sourceAt(path: string): Exclude<Source, { kind: "url" }> | undefined {
  if (!existsSync(path)) return undefined;
  if (Deno.statSync(path).isFile) {
    return /\.(tgz|tar\.gz)$/.test(path) ? { kind: "tarball", path } : undefined;
  }
  if (existsSync(join(path, "mod.ts")) && existsSync(join(path, "protocols/deno.json"))) {
    return { kind: "clone", path };
  }
  return existsSync(join(path, packageEntry)) ? { kind: "installed", path } : undefined;
}

/**
 * Returns the source that npm recorded for an installed package. Global installations have none.
 */
function installedFrom(path: string): Source | undefined {
  const project = resolve(path, "../../..");
  const record = join(project, "node_modules/.package-lock.json");
  if (!existsSync(record)) return undefined;
  const { packages } = Object(jsonOr(readTextSync(record), {}));
  const resolved: unknown = packages?.[relative(project, path).replaceAll("\\", "/")]?.resolved;
  if (typeof resolved !== "string") return undefined;
  if (!resolved.startsWith("file:")) return { kind: "url", url: resolved };
  return sourceAt(resolve(project, resolved.slice("file:".length)));
}
