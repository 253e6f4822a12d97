/** Names the data of a replication log. Each drop of a log starts a generation with a new name. */
import { MycnetError } from "../../../core/mod.ts";

/** Returns the name of a generation in messages and databases. The first has the log's own name. */
export function generationName(log: string, generation: number): string {
  return generation === 0 ? log : `${log}@${generation}`;
}

/** Reverses {@linkcode generationName}. */
export function parseGenerationName(name: string): { log: string; generation: number } {
  const at = name.indexOf("@");
  if (at < 0) return { log: name, generation: 0 };
  return { log: name.slice(0, at), generation: Number(name.slice(at + 1)) };
}

/** Returns the error for a drop of a log that running nodes host. */
export function stillHosted(log: string, nodes: readonly string[]): MycnetError {
  const names = nodes.map((it) => `"${it}"`).join(", ");
  return new MycnetError("conflict", `"${log}" is still hosted by ${names}`, {
    remedy: "Deploy every node without its node.host() call, and try again. Nothing was deleted.",
  });
}

/** Returns the key of a log's drop record. */
export function dropKey(log: string): string {
  return `${log}/drop`;
}
