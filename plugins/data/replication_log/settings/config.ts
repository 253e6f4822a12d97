/** The settings of the `replication-log` plugin. */
import { z } from "zod";
import { boundedInt, duration } from "../../../../core/mod.ts";

/** The parsed settings. Times are in ms. */
export interface LogConfig {
  readonly copies: number;
  readonly minCopies: number;
  readonly minDatacenters: number;
  readonly persistent: boolean;
  readonly readLeases?: boolean | undefined;
  readonly failureTimeout: number;
  readonly replaceAfter: number;
}

/** The schema of the settings. */
export const config: z.ZodType<LogConfig> = z.strictObject({
  copies: boundedInt(1, 7).default(3)
    .describe("The number of copies of each shard, if that many nodes host it."),
  minCopies: boundedInt(1, 7).default(2).describe(
    "The fewest in-sync copies with which a shard answers, once it has had that many. With 1, " +
      "the loss of one node can lose acknowledged changes.",
  ),
  minDatacenters: boundedInt(1, 7).default(1).describe(
    "The fewest datacenters that a shard's in-sync copies must span for it to answer. With 2, " +
      "the loss of a datacenter loses no acknowledged change.",
  ),
  persistent: z.boolean().default(true).describe(
    "Set to false on a node whose state folder does not outlive it. It then holds no copies of " +
      "durable logs and sessions, even if its program hosts them. Read when hosting starts.",
  ),
  readLeases: z.boolean().optional().describe(
    "Lets a host answer reads for up to 160 ms without asking the other copies. A machine whose " +
      "clocks stop can then answer with stale data. Default: true.",
  ),
  failureTimeout: duration("1.5s", { minMs: 100 })
    .describe("How long a host may be silent before its shards fail over."),
  replaceAfter: duration("15s").describe(
    "How long a host may be down before its copies are rebuilt elsewhere. A shard with one " +
      "copy left does not wait.",
  ),
}).refine((it) => it.minDatacenters <= it.copies, {
  path: ["minDatacenters"],
  error: "must not exceed copies, since each datacenter needs one",
}).meta({
  "x-remote": [
    "copies",
    "minCopies",
    "minDatacenters",
    "readLeases",
    "failureTimeout",
    "replaceAfter",
  ],
});
