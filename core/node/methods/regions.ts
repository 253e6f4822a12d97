/** The methods of `Node` for replicated memory. Their plugin validates the arguments. */
import { type HostedRegion, type Replication, replication } from "../../mod.ts";
import type { MethodContext } from "./context.ts";

/** Implements `node.hostRegion`. */
export function hostRegion(
  { node, program }: MethodContext,
  ...args: Parameters<Replication["hostRegion"]>
): HostedRegion {
  void node.get(replication); // Throws if there is none.
  let hosted: HostedRegion | undefined;
  const attach = (plugin: Replication) => hosted = plugin.hostRegion(...args);
  return {
    ...program.with(replication, attach),
    get isPrimary() {
      return hosted?.isPrimary ?? false;
    },
  };
}
