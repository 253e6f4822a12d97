/** The settings of the `files` plugin. */
import { z } from "zod";
import { boundedInt, duration, nonEmptyString } from "../../../../core/mod.ts";
import { nodeTypes } from "@mycnet/protocols/identity";

export const config = z.strictObject({
  root: nonEmptyString().optional()
    .describe(
      "The folder shared with other nodes. If unset, nothing is shared. It must not contain " +
        "the node's keys or configuration.",
    ),
  read: z.boolean().default(true).describe(
    "Allow other nodes to read files from the shared folder.",
  ),
  write: z.boolean().default(false).describe(
    "Allow other nodes to write files to the shared folder.",
  ),
  maxBytes: boundedInt(0).default(64 * 1024 ** 3)
    .describe("Maximum size of an incoming file, in bytes."),
  allow: z.strictObject({
    types: z.array(z.enum(nodeTypes as ["sclerotia", "rhizomorph", "hyphae"])).optional()
      .describe(
        "Node types allowed to access the shared folder. Default: full nodes, or any with `nodes`.",
      ),
    nodes: z.array(nonEmptyString()).max(1000).optional()
      .describe("Node ids allowed to access the shared folder. Default: any."),
  }).prefault({}),
  partTtl: duration("24h", { minMs: 1000 })
    .describe("How long the partial file of an unfinished transfer is kept."),
});

export type FilesConfig = z.output<typeof config>;
