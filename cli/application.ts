/** The application and the plugins that a user's own entry module passes by value. */
import { isPlugin, isRecord, MycnetError, unknownKey } from "../core/mod.ts";
import type { PluginCatalog } from "../core/node/catalog.ts";
import type { App } from "./runtime.ts";

/** What the command line runs. */
export interface Application {
  readonly app?: App | undefined;
  /** The built-in plugins and the user's, which run unless the configuration switches them off. */
  readonly catalog: PluginCatalog;
}

const optionKeys = ["app", "plugins"];

function invalid(message: string): MycnetError {
  return new MycnetError("invalid_argument", `runCommandLine: ${message}`, {
    remedy: "Write: runCommandLine({ app, plugins: [first, second] })",
  });
}

/** Checks the options of `runCommandLine`. @throws `invalid_argument` naming the field. */
export function applicationOf(catalog: PluginCatalog, options: unknown): Application {
  if (!isRecord(options)) throw invalid("the options must be an object");
  const stray = Object.keys(options).find((key) => !optionKeys.includes(key));
  if (stray !== undefined) throw invalid(unknownKey(stray, optionKeys));
  const { app, plugins = [] } = options;
  if (app !== undefined && typeof app !== "function") {
    throw invalid("app must be a function that takes the node");
  }
  if (!Array.isArray(plugins)) throw invalid("plugins must be an array");
  const names = new Set(Object.keys(catalog.builtIns));
  for (const [at, plugin] of plugins.entries()) {
    if (!isPlugin(plugin)) throw invalid(`plugins[${at}] is not a result of definePlugin()`);
    if (names.has(plugin.name)) {
      throw invalid(`plugins[${at}]: another plugin is already named "${plugin.name}"`);
    }
    names.add(plugin.name);
  }
  return { app: app as App | undefined, catalog: catalog.withPlugins(plugins) };
}
