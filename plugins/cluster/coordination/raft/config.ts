/** The settings of the `raft` plugin. */
import { z } from "zod";
import { duration } from "../../../../core/mod.ts";

export const config = z.strictObject({
  voters: z.union([z.literal(1), z.literal(3), z.literal(5), z.literal(7)]).optional()
    .describe(
      "Number of Raft voters. Default: 5, or 3 or 1 in a cluster with fewer full nodes.",
    ),
  bootstrap: z.boolean().optional()
    .describe(
      "Bootstrap the Raft group if the cluster has none. Set it on one node only. Default: " +
        "the first node created by `mycnet init` bootstraps.",
    ),
  replaceAfter: duration("10m", { minMs: 1000 })
    .describe("How long a Raft member may be unreachable before another full node replaces it."),
});

export type RaftConfig = z.output<typeof config>;
