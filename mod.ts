/**
 * mycnet: a cluster runtime for Deno and TypeScript.
 *
 * `createNode` starts a cluster node with the plugins configured in the nearest deno.json. `deno
 * run mod.ts <command>` runs the command line.
 *
 * @example A service and a call to it, in one process.
 * ```ts
 * import { createNode, defineService } from "@mycnet/runtime";
 * import { z } from "zod";
 *
 * const greeter = defineService("greeter", {
 *   version: 1,
 *   methods: { hello: { input: z.string(), output: z.string(), idempotent: true } },
 * });
 *
 * await using node = await createNode();
 * await using serving = node.serve(greeter, { hello: (name) => `Hello, ${name}` });
 * console.log(await node.client(greeter).hello("Ada"));
 * ```
 * @module
 */
import type { ConnectOptions, NodeOptions } from "./core/node/config/options.ts";
// @ts-types="./core/node/opaque.d.ts"
import { connectWith } from "./core/node/connect.ts";
// @ts-types="./core/node/opaque.d.ts"
import { createNodeWith } from "./core/node/create_node.ts";
import type { Node } from "./core/node/node.ts";
// @ts-types="./core/node/opaque.d.ts"
import { catalog } from "./plugins/catalog/mod.ts";
// Preloaded, so that a user's plugins can import it without read permission.
// @ts-types="./core/node/opaque.d.ts"
import "./plugin.ts";

export * from "./core/node/public.ts";
export * from "./service.ts";

/**
 * Creates and starts a node.
 *
 * The configuration is the `mycnet` key of the nearest deno.json (or the file in `options.config`),
 * overridden by `options.node`, `options.plugins` and `options.profiles`. The node runs until it is
 * stopped, e.g. by `await using`.
 *
 * @throws an error with a `code` such as `config_unreadable`, `config_invalid`, `plugin_unknown`,
 * `plugin_missing` or `plugin_setup_failed`, a message that names the field, and a `remedy`.
 * Nothing is left running after a failure.
 */
export function createNode(options: NodeOptions = {}): Promise<Node> {
  return createNodeWith(catalog, options);
}

/**
 * Connects a script to its project's running cluster, as a temporary client node.
 *
 * It finds the project as {@linkcode createNode} does, but never runs standalone. It listens on no
 * port and writes no file, so many scripts can run beside the project's node.
 *
 * @throws `config_unreadable` outside a project; `identity_missing` without a full node's keys in
 * the state folder; `unreachable` if no node is running.
 */
export function connect(options: ConnectOptions = {}): Promise<Node> {
  return connectWith(catalog, options);
}

if (import.meta.main) {
  // Imported lazily, so that users of the library do not load it. Not awaited: a plugin that
  // imports this module can load only after this module has been evaluated.
  /* @ts-types="./core/node/opaque.d.ts" */
  import("./cli/start.ts").then(({ start }) => start(import.meta.url));
}
