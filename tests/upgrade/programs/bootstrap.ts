/** Creates a cluster of one node in the folder named by its argument, and starts its Raft group. */
import { setClock, writtenAt } from "./fixture_node.ts";
import { createCluster } from "./new_cluster.ts";

setClock(writtenAt);
await createCluster(Deno.args[0]);
