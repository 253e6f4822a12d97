/** Gives a new cluster the format of the release that runs this. Its argument is a node's configuration. */
import { createNode } from "../../../mod.ts";
import { upgrade } from "../../../plugins/shared/node/cluster_format.ts";
import { waitFor } from "../../harness/wait.ts";

await using node = await createNode({ config: Deno.args[0] });
await waitFor(
  "the cluster's format",
  () => node.get(upgrade).status().then((it) => it.finalized, () => false),
);
