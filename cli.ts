/**
 * The `mycnet` command line with your application built in, for one executable that does `init`,
 * `join`, `node` and the rest: `deno compile --allow-all main.ts`.
 *
 * @example main.ts
 * ```ts ignore
 * import { runCommandLine } from "@mycnet/runtime/cli";
 * import app from "./app.ts";
 * import tickets from "./tickets.ts";
 *
 * await runCommandLine({ app, plugins: [tickets] });
 * ```
 * @module
 */
// @ts-types="./core/node/opaque.d.ts"
import { start } from "./cli/start.ts";
import type { Plugin } from "./core/kernel/plugin.ts";
import type { Node } from "./core/node/node.ts";

/** The code that {@linkcode runCommandLine} builds into the command line. */
export interface CommandLineOptions {
  /** The application that the `node` command runs: the default export of `app.ts`. */
  readonly app?: (node: Node) => unknown;
  /**
   * Plugins that every node runs. The configuration file configures each under its name, like a
   * built-in plugin, or disables it with `false`.
   */
  readonly plugins?: readonly Plugin<unknown>[];
}

/** Runs the command in `Deno.args`, then exits the process with the command's exit code. */
export function runCommandLine(options: CommandLineOptions = {}): Promise<never> {
  return start(Deno.mainModule, options);
}
