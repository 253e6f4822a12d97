/**
 * Starts the command line with the built-in plugins. mod.ts loads it when run rather than imported.
 */
import { type Connection, exitOnOldDeno } from "../core/mod.ts";
import { main } from "./main.ts";
import { catalog } from "../plugins/catalog/mod.ts";
import type { JoinDialOptions } from "../plugins/transports/tls/dial.ts";

/** Connects to a node without a certificate, loading the TLS transport on demand. */
export async function dialToJoin(options: JoinDialOptions): Promise<Connection> {
  return await (await import("../plugins/transports/tls/dial.ts")).dialToJoin(options);
}

/**
 * Runs the command line and exits the process.
 * @param entry the URL of the module that was started.
 * @param custom the options of `runCommandLine`, if that module is the user's own.
 */
export function start(entry: string, custom?: unknown): Promise<never> {
  exitOnOldDeno();
  return main(catalog, entry, dialToJoin, custom);
}
