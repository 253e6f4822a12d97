/** Tells which plugins a configuration file leaves out. */
import type { NodeConfig } from "../core/node/config/options.ts";
import type { ConfigFile } from "../core/node/config/file.ts";
import type { CliRuntime, ListedPlugin } from "./runtime.ts";

type File = Pick<ConfigFile, "path" | "value">;

/** True if the file has `false` for a plugin. */
export function isSwitchedOff({ value }: File, name: string): boolean {
  return Object(Object(value).plugins)[name] === false;
}

/**
 * Returns the plugins that a file runs, if a default plugin is not among them. Returns undefined if
 * it runs, or if the file is invalid, which a starting node reports.
 */
export async function pluginsWithout(
  name: string,
  file: File,
  runtime: CliRuntime,
  node: NodeConfig,
): Promise<readonly ListedPlugin[] | undefined> {
  // Resolving imports every plugin, which most files need not wait for.
  if (Object(file.value).defaults !== false && !isSwitchedOff(file, name)) return undefined;
  const plugins = await runtime.plugins(file.path, node).catch(() => undefined);
  return plugins?.some((it) => it.plugin === name) ? undefined : plugins;
}
