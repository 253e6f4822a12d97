/** Locates a command's configuration file and state folder. */
import { dirname, resolve } from "node:path";
import type { NodeConfig } from "../core/node/config/options.ts";
import { type ConfigFile, findConfig } from "../core/node/config/file.ts";
import type { CliIo } from "./io.ts";

/** The state folder's name unless the configuration says otherwise. */
const defaultStateDir = ".mycnet";

/** The configuration file that a command line names, or the nearest; undefined if there is none. */
export async function configOf(
  io: CliIo,
  given: string | undefined,
): Promise<ConfigFile | undefined> {
  return await findConfig(given ?? io.env("MYCNET_CONFIG"), io.cwd);
}

/** Returns the string-valued node settings of an unvalidated `mycnet` key. */
export function declaredNode(value: unknown): { readonly [K in keyof NodeConfig]?: string } {
  const node = (value as { node?: unknown } | null | undefined)?.node;
  const settings = typeof node === "object" && node !== null ? Object.entries(node) : [];
  return Object.fromEntries(settings.filter(([, it]) => typeof it === "string"));
}

/** Returns the absolute state folder of a configuration file. The default is next to the file. */
export function stateDirOf({ path, value }: Pick<ConfigFile, "path" | "value">): string {
  return resolve(dirname(path), declaredNode(value).stateDir ?? defaultStateDir);
}

/**
 * Returns the absolute state folder: from the option, the configuration or the working directory.
 */
export async function stateFolder(
  io: CliIo,
  options: { readonly "state-dir"?: string; readonly config?: string },
): Promise<string> {
  const given = options["state-dir"];
  if (given !== undefined) return resolve(io.cwd, given);
  const file = await configOf(io, options.config);
  return file === undefined ? resolve(io.cwd, defaultStateDir) : stateDirOf(file);
}
