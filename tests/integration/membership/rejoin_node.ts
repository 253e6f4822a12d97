/** A node as a process that reports its view of the gossip membership. */
import { programArgument, serveCommands } from "../../../bench/lib/program.ts";
import { membership } from "../../../core/contracts/membership.ts";
import { createNode, type NodeOptions } from "../../../mod.ts";

if (import.meta.main) {
  await using node = await createNode({ config: false, ...programArgument<NodeOptions>() });
  await serveCommands("", {
    alive: () => node.get(membership).members().filter(({ state }) => state === "alive").length,
  });
}
