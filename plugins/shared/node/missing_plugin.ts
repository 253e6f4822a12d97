/** The error of a feature whose optional dependency does not run. */
import { MycnetError } from "../../../core/mod.ts";

/** Returns the error, with the line of the configuration that adds a built-in plugin. */
export function missingPlugin(name: string, message: string): MycnetError {
  const remedy = `Add "${name}": {} to mycnet.plugins, in place of any "${name}": false.`;
  return new MycnetError("plugin_missing", message, { remedy });
}
