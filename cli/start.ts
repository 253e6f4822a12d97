/** The command line with the built-in plugins: what mod.ts loads when it is run instead of imported. */
import type { Connection } from "../core/contracts/transport.ts";
import { main } from "./main.ts";
import { exitOnOldDeno } from "../core/kit/deno_version.ts";
import { catalog } from "../plugins/mod.ts";
import type { JoinDialOptions } from "../plugins/transports/tls/dial.ts";

/** How the command line reaches a node before it has a certificate; see there. */
export async function dialToJoin(options: JoinDialOptions): Promise<Connection> {
  return await (await import("../plugins/transports/tls/dial.ts")).dialToJoin(options);
}

/**
 * Runs it, and exits the process.
 * @param entry the URL of the module that was started.
 * @param custom the options of `runCommandLine`, where that module is the user's own.
 */
export function start(entry: string, custom?: unknown): Promise<never> {
  exitOnOldDeno();
  return main(catalog, entry, dialToJoin, custom);
}
