/** Adapts a node's plugins to running alone, without keys. That is safe because it opens no port. */
import { resolve } from "node:path";
import type { Entry } from "../../core/mod.ts";
import type { MycnetConfig } from "../../core/node/config/options.ts";
import { hasKeys } from "../cluster/settings/plugin.ts";
import { table } from "./table.ts";

/** The capabilities that connect a node to a network. */
const networking: ReadonlySet<string> = new Set([
  "discovery",
  "identity",
  "membership",
  "sockets",
  "transport",
]);

/** The entries of a standalone node; undefined if it has keys or its configuration needs a network. */
export async function standalone(
  entries: Entry[],
  { node, plugins = {} }: MycnetConfig,
  cwd: string,
): Promise<Entry[] | undefined> {
  const isDeclared = ({ id }: Entry): boolean => id in plugins;
  if (typeof node?.bindAddress === "string") return undefined;
  if (entries.some((it) => isDeclared(it) && networking.has(it.plugin.provides.id))) {
    return undefined;
  }
  if (await hasKeys(resolve(cwd, node?.stateDir ?? ".mycnet"))) return undefined;
  return entries.flatMap((entry) => {
    const config = isDeclared(entry) ? undefined : table[entry.plugin.name]?.standalone;
    if (config === undefined) return [entry];
    return config === false ? [] : [{ ...entry, config }];
  });
}
