/** Gives a new cluster format 3, like one that was never finalized. Its argument is a node's configuration. */
import { coordination } from "../../../core/contracts/coordination.ts";
import { createNode } from "../../../mod.ts";
import { formatRecord } from "../../../plugins/shared/node/cluster_format.ts";

await using node = await createNode({ config: Deno.args[0] });
await node.get(coordination).commit({ then: [formatRecord] }, { timeout: "80s" });
