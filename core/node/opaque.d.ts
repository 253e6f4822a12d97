/**
 * Modules whose sources do not matter to whoever imports them, those of all plugins among them.
 * Named beside an import (`@ts-types`), this keeps them out of the type-check of a program that
 * merely defines a service.
 */
import type { PluginCatalog } from "./catalog.ts";
import type { NodeOptions } from "./config/declaration.ts";
import type { Node } from "./node.ts";

/** Of create_node.ts. */
export declare function createNodeWith(
  catalog: PluginCatalog,
  options?: NodeOptions,
): Promise<Node>;

/** Of plugins/mod.ts. */
export declare const catalog: PluginCatalog;

/** Of cli/start.ts. */
export declare function start(entry: string, custom?: unknown): Promise<never>;
