/**
 * Node's modules that take long to load, for the code that every command imports.
 *
 * Together they cost as much CPU time as the start of Deno, and a command such as `mycnet status`
 * uses none of them. Each is loaded at its first use.
 */

function lazy<Module>(name: string): () => Module {
  let module: Module | undefined;
  return () => module ??= globalThis.process.getBuiltinModule(name) as Module;
}

export const nodeCrypto: () => typeof import("node:crypto") = lazy("node:crypto");
export const nodeDns: () => typeof import("node:dns/promises") = lazy("node:dns/promises");
export const nodeFs: () => typeof import("node:fs/promises") = lazy("node:fs/promises");
export const nodeNet: () => typeof import("node:net") = lazy("node:net");
export const nodeSqlite: () => typeof import("node:sqlite") = lazy("node:sqlite");
export const nodeStream: () => { Duplex: typeof import("node:stream").Duplex } = lazy(
  "node:stream",
);
export const nodeTls: () => typeof import("node:tls") = lazy("node:tls");
