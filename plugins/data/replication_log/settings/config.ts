/** The settings of the `replication-log` plugin. */
import type { NodeDescription } from "@mycnet/protocols/identity";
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

/** True if a node is expected back with its state folder, so that it may hold durable copies. */
export function isPersistent({ persistent }: LogConfig, { ephemeral }: NodeDescription): boolean {
  return persistent && !ephemeral;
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
    "With false, the node holds no copies of durable logs and sessions, even if its program hosts " +
      "them, and shards do not wait for its return. `node.ephemeral` implies that. Read when " +
      "hosting starts.",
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
