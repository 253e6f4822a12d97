/** Makes a Deno project take the runtime from a clone of the repository, through `links`. */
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
  return {
    links: [link, `${link}/protocols`, `${link}/client`],
    imports: {
      "@mycnet/client": `jsr:@mycnet/client@^${runtimeVersion}`,
      "@mycnet/runtime": `jsr:@mycnet/runtime@^${runtimeVersion}`,
      "zod": `npm:zod@${zodVersion}`,
    },
  };
}

/**
 * The text of a deno.json, linked to the clone that the `mycnet` command was installed from with
 * `deno install --global`. This is what `npm install` does for a project that uses npm. The text
 * is unchanged if the command was started in another way, or if the project has its own means.
 */
export function withOwnClone(text: string, path: string, invocation: Invocation): string {
  const { entry, launcherPid } = invocation;
  if (launcherPid === undefined || !entry.endsWith("/mod.ts")) return text;
  const folder = dirname(path);
  const clone = dirname(fileURLToPath(entry));
  const config = Object(parse(text));
  const isLeftAlone = !/^deno\.jsonc?$/.test(basename(path)) || folder === clone ||
    "importMap" in config || existsSync(join(folder, "package.json")) ||
    findProject([], folder, undefined) !== undefined;
  if (isLeftAlone) return text;
  const { links, imports } = linkKeys(linkPath(clone, folder));
  return withKeys(text, [
    { path: ["links"], value: [...new Set([...config.links ?? [], ...links])] },
    ...Object.entries(imports).filter(([name]) => config.imports?.[name] === undefined)
      .map(([name, value]) => ({ path: ["imports", name], value })),
  ]);
}
