/** The error for nodes that run no plugin through which other nodes could operate them. */
import { codeOf, MycnetError } from "../../../core/mod.ts";

type OperatingPlugin = "views" | "upkeep";

/** The most nodes that an error names. */
const maxNamed = 20;

/** Returns the error. The remedy is the same for both plugins, because `views` needs `upkeep`. */
export function missingPlugin(ids: readonly string[], plugin: OperatingPlugin): MycnetError {
  const names = ids.slice(0, maxNamed).map((it) => `"${it}"`).join(", ");
  const more = ids.length > maxNamed ? ` and ${ids.length - maxNamed} more` : "";
  const [verb, where] = ids.length === 1 ? ["does", "that node"] : ["do", "those nodes"];
  return new MycnetError("unhandled", `${names}${more} ${verb} not run the plugin "${plugin}"`, {
    remedy: `Add "views": {} to mycnet.plugins on ${where}.`,
  });
}

/** Rethrows the error of a request to a node's plugin, and says so if the node does not run it. */
export function explainUnhandled(error: unknown, id: string, plugin: OperatingPlugin): never {
  throw codeOf(error) === "unhandled" ? missingPlugin([id], plugin) : error;
}
