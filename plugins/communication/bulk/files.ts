/**
 * Copies files between nodes, for `mycnet cp`.
 *
 * A node with this plugin copies to and from other nodes through its admin routes. Other nodes can
 * access its files only if it configures a shared folder:
 *
 * ```json
 * "files": { "root": "shared", "write": true, "allow": { "types": ["sclerotia"] } }
 * ```
 *
 * The allowed nodes (default: every node that mutual TLS authenticates) may read below that folder
 * and, with `write`, write there. See files/protocol.ts for the messages, and files/folder.ts for
 * path confinement and private files.
 */
import { z } from "zod";
import {
  adminRoutes,
  boundedInt,
  bulk,
  type Capability,
  capability,
  databases,
  definePlugin,
  duration,
  live,
  messenger,
  nonEmptyString,
  type Plugin,
  privatePaths,
  type Scope,
  settings,
} from "../../../core/mod.ts";
import { nodeTypes } from "@mycnet/protocols/identity";
import { deferOnClient } from "../../shared/node/deferred_part.ts";
import { lazyModule } from "../../shared/node/lazy_module.ts";

/** The capability of the files plugin. */
export interface Files {
  /** The absolute path of the shared folder, or undefined if nothing is shared. */
  readonly root: string | undefined;
}

/** The capability token of {@linkcode Files}. */
export const files: Capability<Files> = capability("files");

const config = z.strictObject({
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
      .describe("Node types allowed to access the shared folder. Default: all."),
    nodes: z.array(nonEmptyString()).max(1000).optional()
      .describe("Node ids allowed to access the shared folder. Default: all."),
  }).prefault({}),
  partTtl: duration("24h", { minMs: 1000 })
    .describe("How long the partial file of an unfinished transfer is kept."),
});

type Config = z.output<typeof config>;

const needs = { settings, messenger, bulk, disks: live(databases), privates: live(privatePaths) };

/** The scope of this plugin, for its parts. */
export type FilesScope = Scope<Config, typeof needs>;

const routesModule = lazyModule(() => import("./files/routes.ts"));
const sharingModule = lazyModule(() => import("./files/sharing.ts"));

const plugin: Plugin<Files> = definePlugin({
  name: "files",
  summary: "Copies files between nodes, and shares a folder with them if one is configured.",
  provides: files,
  needs,
  config: config.meta({ "x-remote": ["maxBytes", "partTtl"] }),
  permissions: ({ root, write }) =>
    root === undefined ? {} : { read: [root], ...(write ? { write: [root] } : {}) },
  async setup(scope): Promise<Files> {
    const { config, host, needs, signal } = scope;
    const { messenger, bulk } = needs;
    await deferOnClient(scope, needs.settings, routesModule, (it) => {
      scope.contribute(
        adminRoutes,
        it.fileRoutes(new it.Client({ host, messenger, bulk }), signal),
      );
    });
    if (config.root === undefined) return { root: undefined };

    return await (await sharingModule()).shareFolder(scope, config.root);
  },
});

export default plugin;
