/** The methods of `Node` for replicated memory. Their plugin validates the arguments. */
import { type HostedRegion, MycnetError, type Replication, replication } from "../../mod.ts";
import type { MethodContext } from "./context.ts";

type Methods = Required<Replication>;

/** Returns a method that a replacement of the built-in plugin may lack. */
export function regionMethod<K extends keyof Methods>(plugin: Replication, name: K): Methods[K] {
  if (plugin[name] !== undefined) return plugin[name].bind(plugin) as Methods[K];
  throw new MycnetError("plugin_missing", `this node's replication plugin has no ${name}`);
}

/** Implements `node.hostRegion`. */
export function hostRegion(
  { node, program }: MethodContext,
  ...args: Parameters<Methods["hostRegion"]>
): HostedRegion {
  void node.get(replication); // Throws if there is none.
  let hosted: HostedRegion | undefined;
  const attach = (plugin: Replication) => hosted = regionMethod(plugin, "hostRegion")(...args);
  return {
    ...program.with(replication, attach),
    get isPrimary() {
      return hosted?.isPrimary ?? false;
    },
  };
}
