/**
 * Type-only stand-ins for modules. A `@ts-types` directive that names this file keeps their
 * sources, and all plugins, out of the type check of a user's program.
 */
import type { PluginCatalog } from "./catalog.ts";
import type { ConnectOptions, NodeOptions } from "./config/options.ts";
import type { Node } from "./node.ts";

/** See create_node.ts. */
export declare function createNodeWith(
  catalog: PluginCatalog,
  options?: NodeOptions,
): Promise<Node>;

/** See connect.ts. */
export declare function connectWith(catalog: PluginCatalog, options: ConnectOptions): Promise<Node>;

/** See plugins/catalog/mod.ts. */
export declare const catalog: PluginCatalog;

/** See cli/start.ts. */
export declare function start(entry: string, custom?: unknown): Promise<never>;
