/**
 * Copies files between nodes, for `mycnet cp`.
 *
 * A node with this plugin copies to and from other nodes through its admin routes. Other nodes can
 * access its files only if it configures a shared folder:
 *
 * ```json
 * "files": { "root": "shared", "write": true, "allow": { "nodes": ["web-1"] } }
 * ```
 *
 * The allowed nodes (default: full nodes) may read below that folder and, with `write`, write there.
 * See files/protocol.ts for the messages, and files/folder.ts for path confinement and private files.
 */
import {
  adminRoutes,
  type Capability,
  capability,
  definePlugin,
  type Plugin,
} from "../../../core/mod.ts";
import { deferOnClient } from "../../shared/node/deferred_part.ts";
import { lazyModule } from "../../shared/node/lazy_module.ts";
import { config } from "./files/config.ts";
import { needs } from "./files/needs.ts";

/** The capability of the files plugin. */
export interface Files {
  /** The absolute path of the shared folder, or undefined if nothing is shared. */
  readonly root: string | undefined;
}

/** The capability token of {@linkcode Files}. */
export const files: Capability<Files> = capability("files");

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
    const { messenger, bulk, policy } = needs;
    await deferOnClient(scope, needs.settings, routesModule, (it) => {
      scope.contribute(
        adminRoutes,
        it.fileRoutes(host, new it.Client({ host, messenger, bulk, policy }), signal),
      );
    });
    if (config.root === undefined) return { root: undefined };

    return await (await sharingModule()).shareFolder(scope, config.root);
  },
});

export default plugin;
