/** The error of a feature whose optional dependency does not run. */
import { MycnetError } from "../../../core/mod.ts";

/** Returns the line of the configuration that adds a built-in plugin. */
export function addPluginRemedy(name: string): string {
  return `Add "${name}": {} to mycnet.plugins, in place of any "${name}": false.`;
}

/** Returns the error, with that line as its remedy. */
export function missingPlugin(name: string, message: string): MycnetError {
  return new MycnetError("plugin_missing", message, { remedy: addPluginRemedy(name) });
}
