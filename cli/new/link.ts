/** Makes a Deno project take the runtime from JSR, or from a clone through `links`. */
import { parse } from "jsonc-parser";
import { existsSync } from "node:fs";
import { basename, dirname, join, relative } from "node:path";
import { fileURLToPath } from "node:url";
import { runtimeVersion } from "../../core/mod.ts";
import { withKeys } from "../config_edit.ts";
import type { Invocation } from "../program.ts";
import { findProject } from "../project.ts";

/** The version of zod that the runtime imports. A project that uses the same shares it. */
export const zodVersion = "4.6.7";

/** What a Deno project imports. `links` can redirect the two packages to a clone. */
const imports = {
  "@mycnet/client": `jsr:@mycnet/client@^${runtimeVersion}`,
  "@mycnet/runtime": `jsr:@mycnet/runtime@^${runtimeVersion}`,
  "zod": `npm:zod@${zodVersion}`,
};

/** The keys of deno.json that link to a clone. */
export interface LinkKeys {
  readonly links: readonly string[];
  readonly imports: Readonly<Record<string, string>>;
}

/** The path from a project's folder to a clone, as `links` has it. */
export function linkPath(clone: string, folder: string): string {
  const path = relative(folder, clone).replaceAll("\\", "/");
  return /^\.\.(\/|$)/.test(path) ? path : `./${path}`;
}

/** The keys for a clone at this {@linkcode linkPath}. */
export function linkKeys(link: string): LinkKeys {
  return { links: [link, `${link}/client`], imports };
}

/**
 * The text of a deno.json with the imports of the running copy of mycnet: a clone, or a package
 * from JSR. This is what `npm install` does for a project that uses npm. The text is unchanged for
 * an executable, a bundle or the user's own main.ts, and if the project has its own means.
 */
export function withOwnRuntime(text: string, path: string, invocation: Invocation): string {
  const { entry } = invocation;
  const isClone = entry.startsWith("file:");
  const isPackage = entry.endsWith(`/@mycnet/runtime/${runtimeVersion}/mod.ts`);
  if (Deno.build.standalone || invocation.isCustom || !entry.endsWith("/mod.ts")) return text;
  if (!isClone && !isPackage) return text;
  // Without full read permission, searching the parent folders would prompt for each.
  if (Deno.permissions.querySync({ name: "read" }).state !== "granted") return text;
  const folder = dirname(path);
  const clone = isClone ? dirname(fileURLToPath(entry)) : undefined;
  const config = Object(parse(text));
  // Machines may share a file that already configures nodes, and each may run its own clone.
  if ("mycnet" in config && invocation.launcherPid === undefined) return text;
  const isLeftAlone = !/^deno\.jsonc?$/.test(basename(path)) || folder === clone ||
    "importMap" in config || existsSync(join(folder, "package.json")) ||
    findProject([], folder, undefined) !== undefined;
  if (isLeftAlone) return text;
  const keys = Object.entries(imports).filter(([name]) => config.imports?.[name] === undefined)
    .map(([name, value]) => ({ path: ["imports", name], value }));
  if (clone === undefined) return withKeys(text, keys);
  const links = new Set([...config.links ?? [], ...linkKeys(linkPath(clone, folder)).links]);
  return withKeys(text, [{ path: ["links"], value: [...links] }, ...keys]);
}
