/**
 * `#platform` on Node.js: the part of Deno's API that workers and clients use.
 *
 * The bundles import these names (../platform_imports.ts), so the process gets no global `Deno`,
 * for which libraries test.
 */
import "./language.ts";
import os from "node:os";
import process from "node:process";
import { needsDeno } from "../../core/kit/needs_deno.ts";
import * as files from "./files.ts";
import { createHttpClient } from "./http_client.ts";
import { serve } from "./http_server.ts";
import { connect, listen } from "./sockets.ts";

export { PromiseRejectionEvent } from "./global_events.ts";
export { fetch, Request } from "./http_client.ts";
export { Worker } from "./worker.ts";

/** Returns a stand-in for an error class of Deno, which matches Node's errors by their code. */
function errorClass(code: string): { [Symbol.hasInstance](error: unknown): boolean } {
  return { [Symbol.hasInstance]: (error) => (error as { code?: unknown })?.code === code };
}

function networkInterfaces(): object[] {
  return Object.entries(os.networkInterfaces())
    .flatMap(([name, addresses = []]) => addresses.map((it) => ({ name, ...it })));
}

/** The build fails if the runtime uses a member that is missing here. */
export const Deno = {
  ...files,
  connect,
  listen,
  serve,
  createHttpClient,
  networkInterfaces,
  upgradeWebSocket(): never {
    throw needsDeno("The gateway's WebSocket");
  },
  build: {
    os: process.platform.replace("win32", "windows"),
    arch: os.machine(),
    standalone: false,
  },
  pid: process.pid,
  cwd: (): string => process.cwd(),
  hostname: os.hostname,
  memoryUsage: process.memoryUsage,
  systemMemoryInfo: (): { total: number } => ({ total: os.totalmem() }),
  env: {
    get: (name: string): string | undefined => process.env[name],
    set: (name: string, value: string): void => void (process.env[name] = value),
    delete: (name: string): void => void delete process.env[name],
  },
  errors: {
    AddrInUse: errorClass("EADDRINUSE"),
    AddrNotAvailable: errorClass("EADDRNOTAVAIL"),
    AlreadyExists: errorClass("EEXIST"),
    NotCapable: errorClass("ERR_ACCESS_DENIED"),
    NotConnected: errorClass("ENOTCONN"),
    NotFound: errorClass("ENOENT"),
  },
  // The runtime asks only to avoid a prompt, and Node.js never prompts.
  permissions: { querySync: (): { state: string } => ({ state: "granted" }) },
  test(name: string, run: () => Promise<void>): void {
    void process.getBuiltinModule("node:test").test(name, run);
  },
};
