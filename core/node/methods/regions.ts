/** The methods of `Node` for replicated memory. Their plugin validates the arguments. */
import { type HostedRegion, type RegionHosting, type Replication, replication } from "../../mod.ts";
import type { MethodContext } from "./context.ts";

/** Implements `node.hostRegion`. */
export function hostRegion(
  context: MethodContext,
  ...args: Parameters<Replication["hostRegion"]>
): HostedRegion {
  void context.node.get(replication); // Throws if there is none.
  let hosted: RegionHosting | undefined;
  const attach = (plugin: Replication) => hosted = plugin.hostRegion(...args);
  return {
    ...context.catalog.withReadiness(context, `the region "${args[0]}"`, replication, attach),
    get isPrimary() {
      return hosted?.isPrimary ?? false;
    },
  };
}
